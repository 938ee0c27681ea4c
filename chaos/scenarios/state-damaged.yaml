about: The state files of a JobManager are damaged, and later those of a TaskManager; each time all machines restart
finds: [UploadUnverified, DamagedReplicaServed]
cluster:
  options: {taskmanager.memory.managed.size: 1mb}
load:
  # No key is read again, so lookups rarely find damage in a large run.
  rate: 9000
  keys: 3000000
  every: 1
  clients: false
  options: {execution.checkpointing.incremental: false, restart-strategy.exponential-delay.max-backoff: 2s}
steps:
  # Smaller runs are packed, and a TaskManager bypasses a damaged pack by itself. Larger ones depend on the JobManager's check.
  - until find tm-*/checkpoints -name '*-run*' -size +256k | grep run
  # Readers ask jm-1 first, unless it leads.
  - sh perennial raft transfer-leader jm-3
  - wait 4 checkpoints
  - kill machines
  - damage jm-1
  - heal
  - wait healthy
  - wait progress
  # No task got bytes of a damaged replica. Progress does not show that, because the next scrub removes the replica.
  - sh test -z "$(grep -E 'cluster:/[0-9a-f]+ is damaged' tm-*.log 2>&1)"
  # Tasks read their small runs all the time. With those intact, an upload is the first to meet the damage.
  - |
    do # damage the large runs of the TaskManagers
    until find tm-*/checkpoints -name '*-run*' -size +128k -exec sh -c 'echo damage | dd of="$0" bs=1 seek=50000 conv=nocreat,notrunc' {} ';' -print | grep run; do sleep 0.1; done
  - wait 2 checkpoints
  - kill machines
  - heal
  - wait healthy
  - wait progress
  - repeat: 3
    steps: [damage machine, wait progress, kill machines, heal, wait healthy]
