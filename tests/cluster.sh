# For scripts that test other programs against a cluster of `$binary`. They source this file from the repository's root. The cluster ends
# with the script, and so do the programs in `$processes`. `$dir` is a temporary directory.
# shellcheck shell=bash disable=SC2034,SC2154 # the scripts set `$binary`, and use the other variables
dir=$(mktemp -d)
processes=()
declare -A pids=()
finish() {
  local code=$? process children
  # Nothing may write to the directory while it is removed.
  children=$(for process in "${processes[@]}"; do cat "/proc/$process"/task/*/children 2>/dev/null || true; done)
  for process in "${processes[@]}" $children; do
    kill -KILL "$process" 2>/dev/null || continue
    while grep -qs '^State:\s*[^Z[:space:]]' "/proc/$process"/task/*/status; do sleep 0.01; done
  done
  # The launcher kills the cluster when its input ends.
  if [[ -n ${LAUNCHER_PID:-} ]]; then
    local input=${LAUNCHER[1]} pid=$LAUNCHER_PID
    exec {input}>&-
    wait "$pid" || true
  fi
  if ((code == 0 || code == 77)); then rm -rf "$dir"; else echo "logs are kept in $dir"; fi
}
trap finish EXIT

# Leaves the suite out where one of these programs is missing.
need() {
  local program
  for program; do command -v "$program" >/dev/null || { echo "it needs $program" && exit 77; }; done
}

# Sends a command to the launcher (crates/perennial-cluster/src/main.rs), and updates `$pids`, which has the processes by name.
launcher() {
  local pairs pair
  echo "$*" >&"${LAUNCHER[1]}"
  read -r -a pairs <&"${LAUNCHER[0]}"
  for pair in "${pairs[@]}"; do pids[${pair%=*}]=${pair#*=}; done
}

# Starts so many JobManagers and TaskManagers, with these options as KEY=VALUE. `$rests` are the REST ports, and `$rest` is the first.
start_cluster() {
  local option
  coproc LAUNCHER { exec crates/perennial-cluster/launch "$binary" "$dir" "$1" "$2"; }
  read -r PERENNIAL_ENDPOINTS <&"${LAUNCHER[0]}"
  export PERENNIAL_ENDPOINTS
  IFS=, read -r -a rests <<<"${PERENNIAL_ENDPOINTS//127.0.0.1:/}"
  rest=${rests[0]}
  # The web UI switches to `client.endpoints` when its JobManager fails.
  for option in "client.endpoints=$PERENNIAL_ENDPOINTS" taskmanager.numberOfTaskSlots=4 "${@:3}"; do launcher set "$option"; done
  launcher start-all
  "$binary" status --wait-healthy 30s >/dev/null
  # An artifact is hashed whenever it is planned or run, so the small one that tests/run builds is preferred.
  local artifact=${binary%/*}/perennial-examples
  [[ -x $artifact ]] || artifact=$binary
  strip -o "$dir/perennial" "$artifact"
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
