about: All machines are lost, and an older backup of the metadata is restored
needs: [processes]
cluster:
  options: {execution.checkpointing.dir: $DIR/checkpoints}
load: {clients: false}
steps:
  - let leader = leader
  - sh perennial snapshot save backup && cp -r $leader/jobmanager-*/blobs . && rm blobs/owner
  - wait 8 checkpoints
  - kill all
  - |
    do # restore the backup
    for name in jm-1 jm-2 jm-3; do
      data=$(echo "$DIR"/$name/jobmanager-*)
      rm -r "$data"
      perennial snapshot restore backup --data-dir "$data" --name $name --peers "$PEERS"
      cp -r blobs "$data/"
    done
  - heal
  - kill executor
  - wait restart
