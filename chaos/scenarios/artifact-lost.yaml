about: Every copy of another job's artifact is lost, and all machines restart; only that job suffers
finds: [LostArtifactBlocksSlots]
needs: [processes]
steps:
  - sh cp bin/perennial other; echo >>other; perennial run -d -D execution.checkpointing.interval=1s -c keyed_count other -- --rate 100
  - kill machines
  - sh rm -f {jm-*/*/{artifacts,blobs/*},tm-*/artifacts}/$(sha256sum other | cut -c 1-64)*
  - heal
  - until perennial job exceptions keyed_count | grep 'could not start'
  - kill executor
  - heal
  - wait healthy
