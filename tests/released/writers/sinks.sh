# shellcheck shell=bash disable=SC2154 # common.sh sets `cwd` and `id`
# Shared by the writers whose job reads numbers from files and writes to an exactly-once sink.

# Writes `fixture/job.sql`. Arguments: the name of the sink's table, the rest of its declaration, and its query.
write_script() {
  mkdir fixture input
  cat >fixture/job.sql <<SQL
CREATE TABLE numbers (n BIGINT)
WITH ('connector' = 'filesystem', 'path' = '$cwd/input', 'format' = 'csv', 'source.monitor-interval' = '100 ms');
CREATE TABLE printed (n BIGINT) WITH ('connector' = 'print');
CREATE TABLE $1 $2;
EXECUTE STATEMENT SET BEGIN
INSERT INTO printed SELECT n FROM numbers;
INSERT INTO $1 $3;
END;
SQL
}
has_checkpoint() { curl -fsS "$PERENNIAL_ENDPOINTS/jobs/$id/checkpoints" | jq -e '.counts.completed > 0'; }
has_failed() { curl -fsS "$PERENNIAL_ENDPOINTS/jobs/$id" | jq -e '.state == "FAILED"'; }
# Submits `job.sql` with further flags. A job takes a checkpoint at its start, which must not split the first numbers.
submit_job() {
  submit_sql job.sql -D restart-strategy.type=none -D execution.checkpointing.externalized-checkpoint-retention=RETAIN_ON_CANCELLATION "$@"
  until_done has_checkpoint
}
# Has the job read the numbers from the first argument to the second, and takes a checkpoint.
checkpoint_numbers() {
  seq "$1" "$2" >next
  mv next "input/$1"
  until_done grep -Fx "+I[$2]" printed
  ask checkpoint "$id" >/dev/null
}
# Copies the latest checkpoint to the fixture, under this name.
keep_checkpoint() { until_done ask savepoint get "$(latest_checkpoint)" "fixture/$1"; }
