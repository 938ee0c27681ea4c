# For scripts that hold other people's programs against a cluster, which source it: starts a JobManager and a TaskManager of `$binary`, and ends
# them with the script. `$dir` is a directory for what is written meanwhile, `$rest` the port of REST.
# shellcheck shell=bash disable=SC2154 # of the binary
dir=$(mktemp -d)
processes=()
finish() {
  local code=$? process executors
  # Executors outlive their TaskManager. Nothing may write to the directory while it is removed.
  executors=$(for process in "${processes[@]}"; do cat "/proc/$process"/task/*/children 2>/dev/null || true; done)
  for process in "${processes[@]}" $executors; do
    kill -KILL "$process" 2>/dev/null || continue
    while grep -qs '^State:\s*[^Z[:space:]]' "/proc/$process"/task/*/status; do sleep 0.01; done
  done
  if ((code == 0 || code == 77)); then rm -rf "$dir"; else echo "logs are kept in $dir"; fi
}
trap finish EXIT

# Leaves the suite out where one of these programs is missing.
need() {
  local program
  for program; do command -v "$program" >/dev/null || { echo "it needs $program" && exit 77; }; done
}

# Starts so many JobManagers and TaskManagers with these options. `$rests` are the ports of all
# JobManagers, whose processes come first in `$processes`.
start_cluster() {
  local jobmanagers=$1 taskmanagers=$2 ports options peers='' endpoints='' number
  # None that the system gives to connections: one of the first processes could have it before its owner starts.
  read -r -a ports < <(python3 -c 'import random, socket, sys
s = []
while len(s) < int(sys.argv[1]):
    try: s.append(socket.create_server(("127.0.0.1", random.randrange(10_000, 32_000))))
    except OSError: pass
print(*[x.getsockname()[1] for x in s])' $((2 * jobmanagers)))
  rests=("${ports[@]:jobmanagers}") rest=${ports[jobmanagers]}
  for ((number = 1; number <= jobmanagers; number++)); do
    peers+=,jm-$number=127.0.0.1:${ports[number - 1]} endpoints+=,127.0.0.1:${rests[number - 1]}
  done
  options=(-D "jobmanager.raft.peers=${peers:1}" -D "client.endpoints=${endpoints:1}" -D rest.bind-address=127.0.0.1
    -D jobmanager.bind-host=127.0.0.1 -D taskmanager.bind-host=127.0.0.1
    -D taskmanager.host=127.0.0.1 -D taskmanager.numberOfTaskSlots=4 "${@:3}")
  for ((number = 1; number <= jobmanagers; number++)); do
    start jobmanager "jm-$number" -D "rest.port=${rests[number - 1]}"
  done
  for ((number = 1; number <= taskmanagers; number++)); do start taskmanager "tm-$number"; done
  export PERENNIAL_ENDPOINTS=${endpoints:1}
  "$binary" status --wait-healthy 30s >/dev/null
  # An artifact is hashed whenever it is planned or run, so the small one that tests/run builds is preferred.
  local artifact=${binary%/*}/perennial-examples
  [[ -x $artifact ]] || artifact=$binary
  strip -o "$dir/perennial" "$artifact"
}

# Starts a process of the cluster: its role, its name, and options of its own.
start() {
  local role=$1 name=$2
  shift 2
  mkdir "$dir/$name"
  "$binary" "$role" "${options[@]}" -D "$role.resource-id=$name" -D "process.working-dir=$dir/$name" "$@" >"$dir/$name.log" 2>&1 &
  processes+=($!)
  # The shell says nothing when it is killed.
  disown
}

# Submits a job of the binary, with these flags and arguments, and prints its id.
submit() {
  local job=$1
  shift
  "$binary" run -d --job-classname "$job" "$dir/perennial" "$@" | grep -o '[0-9a-f]\{32\}'
}

free_port() { python3 -c 'import socket; print(socket.create_server(("127.0.0.1", 0)).getsockname()[1])'; }

# Starts nginx with these directives in its `http` block.
start_nginx() {
  mkdir "$dir/nginx"
  cat >"$dir/nginx/nginx.conf" <<END
user root;
daemon off;
pid nginx.pid;
events {}
http {
  access_log off;
  client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
  $1
}
END
  nginx -p "$dir/nginx" -c nginx.conf -e stderr >"$dir/nginx.log" 2>&1 &
  processes+=($!)
  disown
}
