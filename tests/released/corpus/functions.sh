# shellcheck shell=bash
# The functions that steps may call.

# METHOD PATH [CURL ARGUMENT…]: the step's result is the HTTP status.
request() { curl -sS -X "$1" -o http-body -w '%{http_code}' "http://127.0.0.1:8081$2" "${@:3}" >http-status && cat http-body; }
GET() { request GET "$@"; }
POST() { request POST "$@"; }
PUT() { request PUT "$@"; }
PATCH() { request PATCH "$@"; }
DELETE() { request DELETE "$@"; }

# start NAME PATTERN COMMAND…: runs the command in the background until it prints the pattern. If it exits first, returns its exit code.
start() {
  : >"$1.log"
  "${@:3}" >>"$1.log" 2>&1 &
  echo $! >"$1.pid"
  until grep -qE "$2" "$1.log"; do
    if ! kill -0 $! 2>/dev/null; then
      cat "$1.log" >&2
      wait $!
      return
    fi
    sleep 0.1
  done
}

# stop NAME: kills what `start` has started, and waits until all its threads have released their ports and files.
stop() {
  local pid
  pid=$(<"$1.pid")
  kill -KILL "$pid" 2>/dev/null || return 0
  until [[ ! -e /proc/$pid || $(grep -scE '^(State:\sZ|Threads:\s1$)' "/proc/$pid/status") == 2 ]]; do sleep 0.05; done
}

# prints PATTERN COMMAND…: for commands that run for long. Kills the command and its children once it has printed the pattern.
prints() { TMPDIR=$(mktemp -d) start command "$1" unshare --pid --fork --kill-child --mount-proc "${@:2}" && stop command; }

# serves COMMAND…: starts a server, and kills it once it is ready.
serves() { start server ' ready: ' "$@" && stop server; }

# jobmanager N [FLAG…]: starts jm-N with the ports 808N and 612N. Global flags are not added to it.
jobmanager() {
  start "jm-$1" ' ready: ' perennial jobmanager -D "jobmanager.resource-id=jm-$1" -D "jobmanager.data-dir=$PWD/jm-$1" \
    -D "rest.port=808$1" -D "jobmanager.rpc.port=612$1" "${@:2}"
}

cluster() { jobmanager 1 "$@" && start tm-1 ' ready: ' perennial taskmanager -D taskmanager.resource-id=tm-1; }

# postgres [FLAG…]: starts PostgreSQL, which refuses to run as root.
postgres() {
  local programs=(/usr/lib/postgresql/*/bin) unprivileged=(unshare --map-user=1)
  "${unprivileged[@]}" "${programs[0]}/initdb" --no-sync --auth trust --username etl --encoding UTF8 postgres >/dev/null &&
    start postgres 'ready to accept' "${unprivileged[@]}" "${programs[0]}/postgres" -D postgres -h 127.0.0.1 -k '' "$@"
}

query() { psql -XAt -h 127.0.0.1 -U etl postgres -c "$1"; }
