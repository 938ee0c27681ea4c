about: Two more jobs take 10,000 checkpoints each, in the cluster and in a directory, while the leader is killed six times
tier: long
timeout: 2h
needs: [processes, curl]
cluster:
  slots: 3
  before: |
    cat >functions <<'END'
    sums() { perennial run -p 2 -c running_sums "${@:3}" bin/perennial -- --keys 10000 --every 10 --out "$1.out" $2; }
    completed() { grep -h "checkpoint completed.*$(cat "$1")" jm-*.log | sort | grep -o 'checkpoint=[0-9]*' | cut -d = -f 2; }
    artifact() { sha256sum bin/perennial | cut -c 1-64; }
    bytes() { { find jm-* -path "*/$1/*" -type f ! -name "$(artifact)*" -printf '%s\n' || true; } | awk '{ sum += $1 } END { print sum + 0 }'; }
    END
# The state of this job rides in the metadata, so it has no files in the cluster.
load: {rate: 1000, keys: 12, clients: false}
steps:
  - |
    sh . ./functions
    start() { sums "$DIR/$1" '--rate 20000' -d -D execution.checkpointing.interval=10ms -D "${@:2}" | grep -o '[0-9a-f]\{32\}' >"$1"; }
    # The last step bounds the garbage, and the packs of incremental checkpoints may be half garbage.
    start kept execution.checkpointing.externalized-checkpoint-retention=RETAIN_ON_CANCELLATION -D execution.checkpointing.incremental=false
    start outside execution.checkpointing.dir=$DIR/checkpoints
  - each: ['1', '2', '3', '4', '5', '6']
    steps:
      - |
        sh # the next sixth of the checkpoints comes, and the directory has at most 50 at a time
        . ./functions
        for job in kept outside; do
          before= since=$SECONDS
          until count=$(completed $job | wc -l) && ((count >= $it * 1667)); do
            [[ $count == "$before" ]] || before=$count since=$SECONDS
            ((SECONDS - since < 30))
            test "$(ls "checkpoints/$(cat outside)" | wc -l)" -le 50
            sleep 1
          done
        done
        bytes meta >metadata-$it
      - kill leader for 0s
      - heal
  - let leader = leader
  - |
    sh # the numbers rise, nothing restarts, and the metadata grows by at most 64 MB after the first third
    . ./functions
    test "$(cat metadata-6)" -le $(($(cat metadata-2) + (64 << 20)))
    for job in kept outside; do
      completed $job | sort -cnu
      perennial job get "$(cat $job)" | grep -E '^Restarts +0$'
      perennial cancel "$(cat $job)"
    done
    curl -fsS "$leader_rest/jobs/$(cat kept)/checkpoints" | grep -o '"latest":{"completed":{.*' | grep -o '"state_size":[0-9]*' | sed -n '1s/.*://p' >state
  - until test -z "$(ls "checkpoints/$(cat outside)")"
  # Three replicas and their checksums, and less garbage than one more.
  - until . ./functions; stored=$(bytes blobs); echo "$stored of $(cat state)"; ((stored > 2 * $(cat state) && stored <= 4 * $(cat state)))
expect: {restarts: 0, elections: 6..}
sink:
  committed: cat kept.out/part-* outside.out/part-*
  # Both jobs were cancelled somewhere. Each subtask of the source is expected up to the highest number that a line shows.
  expected: |
    . ./functions
    most=$(cut -d , -f 2 kept.out/part-* outside.out/part-* | sort -n | tail -n 1)
    sums "$DIR/whole" "--count $((most * 10000))" >&2
    for job in kept outside; do
      awk -F , '{ number = ($2 - 1) * 10000 + $1 }
        FILENAME !~ /^whole/ { if (number > end[$1 % 2]) end[$1 % 2] = number; next }
        number <= end[$1 % 2]' $job.out/part-* whole.out/part-*
    done
