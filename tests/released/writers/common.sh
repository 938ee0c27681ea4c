# shellcheck shell=bash disable=SC2034 # the writers use the variables
# Shared by the writers in this directory. Each takes the arguments BINARY DIR, and runs in a temporary directory.
set -euo pipefail
binary=$(realpath "$1")
here=$(realpath "$(dirname "$0")")
mkdir -p "$2"
to=$(realpath "$2")
work=$(mktemp -d)
cd "$work"
tools=${CARGO_TARGET_DIR:-$here/../../../target}/tools
# Checkpoints and Iceberg tables store absolute paths. This one is also valid in the directory in which a test unpacks them.
cwd=/proc/self/cwd
processes=()
finish() {
  local code=$?
  # The executors of a TaskManager outlive it.
  mapfile -t executors < <(sed -n 's/.*"pid": *\([0-9]*\).*/\1/p' "$work"/tm-*/executors/*/executor.json 2>/dev/null)
  for process in "${processes[@]}" "${executors[@]}"; do
    kill -KILL "$process" 2>/dev/null || true
  done
  if ((code == 0)); then rm -rf "$work"; else echo "logs are kept in $work" >&2; fi
}
trap finish EXIT

# Starts a process with these options.
start() {
  local role=$1 name=$2
  shift 2
  "$binary" "$role" -D jobmanager.rpc.address=127.0.0.1 -D jobmanager.bind-host=127.0.0.1 -D rest.bind-address=127.0.0.1 \
    -D taskmanager.host=127.0.0.1 -D taskmanager.bind-host=127.0.0.1 -D "process.working-dir=$work/$name" "$@" >"$work/$name.log" 2>&1 &
  processes+=($!)
  disown
}
start_jobmanager() {
  start jobmanager "$1" -D "jobmanager.resource-id=$1" -D "jobmanager.data-dir=$work/$1" -D jobmanager.rpc.port=0 -D rest.port=0 \
    -D jobmanager.raft.snapshot-entries=40 -D jobmanager.raft.log-entries-kept=10 -D "jobmanager.archive.fs.dir=$work/archives" "${@:2}"
}
# Waits until a command succeeds.
until_done() {
  for _ in {1..300}; do
    if "$@" >"$work/last" 2>&1; then return; fi
    sleep 0.1
  done
  echo "waited in vain for: $*" >&2
  cat "$work/last" >&2
  return 1
}
# Where a JobManager listens: REST or RPC.
address() { sed -n "s/^JobManager .* ready: .*$2 \(http:..\)\?\([0-9.:]*\).*/\2/p" "$work/$1.log" | grep .; }
ask() { "$binary" "$@"; }
# Submits a job and prints its id.
submit() { ask run -d -D pipeline.max-parallelism=16 --job-classname "$@" | grep -o '[0-9a-f]\{32\}'; }
# Takes a savepoint that the JobManagers store, and prints its path.
cluster_savepoint() { ask savepoint "$1" | grep -o 'cluster:/.*'; }
packed() { tar -C "$1" --sort=name --owner=0 --group=0 --numeric-owner -c "${@:3}" . | gzip -9n >"$to/$2.tar.gz"; }
# Starts a JobManager with this data directory, and points the commands at it.
start_only_jobmanager() {
  # The tests call their only JobManager jm-1.
  start_jobmanager "$1" -D jobmanager.resource-id=jm-1
  jobmanager=${processes[-1]}
  until_done address "$1" REST
  PERENNIAL_ENDPOINTS=$(address "$1" REST)
  export PERENNIAL_ENDPOINTS
}
# Starts jm-1 and tm-1. The argument is the TaskManager's managed memory.
start_cluster() {
  start_only_jobmanager jm-1
  start taskmanager tm-1 -D "taskmanager.jobmanagers=$(address jm-1 RPC)" -D taskmanager.resource-id=tm-1 \
    -D taskmanager.numberOfTaskSlots=12 -D "taskmanager.memory.managed.size=$1"
  ask status --wait-healthy 30s >/dev/null
}
has_read() { ask job get "$1" | tr -d , | awk '/^Source/ && $(NF - 1) >= 500 { read = 1 } END { exit !read }'; }
# Kills the only JobManager. Arguments: its data directory, and the name of the fixture.
pack_jobmanager() {
  kill -KILL "$jobmanager"
  packed "$work/$1" "$2" --exclude=./log --exclude=./artifacts
}
# Links the output of the job $id to the file `printed`, which outlives the job.
keep_output() { until_done ln -f "$work/tm-1/executors/$id/stdout" printed; }
# Submits a SQL script with further flags, and sets $id.
submit_sql() {
  id=$(submit sql -D execution.checkpointing.interval=1h "${@:2}" --files "$1" "$binary" -- --file "$(basename "$1")")
  keep_output
}
# Succeeds if so many printed lines have this prefix.
has_printed() { [[ $(grep -c "^$1" printed) = "$2" ]]; }
# Stops the job $id, and moves its savepoint to this path.
stop_into() {
  ask stop "$id" -p "$work/stopped" >/dev/null
  mv "$work"/stopped/* "$1"
}
# Prints the path of the latest checkpoint of the job $id.
latest_checkpoint() { curl -fsS "$PERENNIAL_ENDPOINTS/jobs/$id/checkpoints" | jq -r .latest.completed.external_path; }
free_port() { python3 -c 'import socket; print(socket.create_server(("127.0.0.1", 0)).getsockname()[1])'; }
