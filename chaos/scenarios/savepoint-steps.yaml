about: The leader dies at each step of a savepoint, alone and with an executor; the savepoint still completes
load:
  clients: false
  options: {restart-strategy.type: fixed-delay, restart-strategy.fixed-delay.attempts: 100, restart-strategy.fixed-delay.delay: 50ms}
steps:
  - each: [requested, requested-reserved 1, requested-reserved 2, requested-triggered 1, requested-triggered 2,
           requested-acknowledged 1, requested-acknowledged 2, requested-acknowledged 3, requested-acknowledged 4,
           requested-all-acknowledged, requested-written 1, requested-written 2, requested-completing 1, requested-completing 2,
           requested-completed 1, requested-completed 2]
    steps:
      - arm $it
      - &ask sh rm -f taken; echo >>asked; (perennial savepoint "$JOB" "$DIR/savepoints" && touch taken) &
      - crash
      - until test -f taken
      - heal
      - arm $it
      - *ask
      - crash
      - kill executor
      - wait restart
      - until test -f taken
      - heal
  - until test "$(ls savepoints | wc -l)" = "$(wc -l <asked)"
  - sh for savepoint in "$DIR"/savepoints/*; do perennial savepoint inspect "$savepoint"; done
expect: {restarts: 16, elections: 32.., output-pause: 2500ms}
