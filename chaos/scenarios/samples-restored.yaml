about: Five sample jobs lose executors, and restore a checkpoint and a savepoint at other parallelisms
needs: [processes]
cluster:
  taskmanagers: 1
  slots: 17
  # With `--released`, the jobs of the release write the checkpoint and the savepoint.
  before: |
    cat >functions <<'END'
    samples='running_sums window_count join broadcast_rules event_timers'
    sample() {
      perennial run -c $job -D execution.checkpointing.interval=200ms -D execution.checkpointing.dir=$DIR/checkpoints \
        -D execution.checkpointing.externalized-checkpoint-retention=RETAIN_ON_CANCELLATION \
        "${@:3}" -- --count 60000 --keys 60 --out $DIR/$1/$job $2 | grep -o '[0-9a-f]\{32\}' | sed -n 1p >$job
    }
    newest() { ls checkpoints/$(cat $job)/chk-*/_metadata | sort -V | sed -n '$s/._metadata//p'; }
    # After a change of the parallelism, a few records of a key come from another subtask and so in another order. Only the last sum of
    # each key is the same in every order.
    lines() {
      for job in $samples; do
        test -n "$(cat $1/$job/part-*)"
        sed -E "s/^/$job: /; /^running_sums: [0-9]+,[0-9]{1,3},/s/,[0-9]+\$//" $1/$job/part-*
      done
    }
    END
load: {rate: 1000, clients: false}
steps:
  - sh . ./functions; for job in $samples; do sample cut '--rate 1000' -d -p 1 "${RELEASED:-bin/perennial}"; done
  - &taken until . ./functions; for job in $samples; do test "$(newest | sed 's/.*-//')" -ge 3; done
  - kill executor
  - &restarted until . ./functions; for job in $samples; do perennial job get $(cat $job) | grep -E '^Restarts +1$'; done
  - heal
  - sh . ./functions; for job in $samples; do perennial cancel $(cat $job); done
  - until test "$(perennial list -a | grep -c CANCELED)" = 5
  - sh . ./functions; for job in $samples; do sample cut '--rate 1000' -d -p 3 -s "$DIR/$(newest)" "${RELEASED:-bin/perennial}"; done
  - *taken
  - kill executor
  - *restarted
  - heal
  - |
    sh . ./functions
    for job in $samples; do
      perennial stop -p $DIR/savepoints/$job $(cat $job)
      sample cut '' -p 2 -s $DIR/savepoints/$job/* bin/perennial
    done
expect: {restarts: 2, elections: 0}
sink:
  committed: . ./functions; lines cut
  expected: . ./functions; for job in $samples; do sample whole '' -p 2 bin/perennial; done; lines whole
