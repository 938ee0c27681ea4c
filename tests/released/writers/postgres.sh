# shellcheck shell=bash disable=SC2154 # common.sh sets `work`
# Shared by the writers that need PostgreSQL.
programs=$(printf '%s\n' /usr/lib/postgresql/*/bin | tail -n 1)
sql() { "$programs/psql" -XqAt -U postgres -h "$sockets" -p "$port" -c "$1"; }
# Starts a server. Arguments: its port, the address to listen on, which may be empty, and the directory of its socket, by default $work.
start_postgres() {
  port=$1 sockets=${3:-$work}
  mkdir -p data "$sockets"
  # The server refuses to run as root.
  local as_owner=()
  if ((EUID == 0)); then
    as_owner=(setpriv --reuid=postgres --regid=postgres --clear-groups)
    chown postgres . data "$sockets"
  fi
  "${as_owner[@]}" "$programs/initdb" -A trust -U postgres -E UTF8 --no-locale --no-sync -D data >postgres.log
  "${as_owner[@]}" "$programs/postgres" -D data -h "$2" -p "$port" -k "$sockets" -c wal_level=logical >>postgres.log 2>&1 &
  processes+=($!)
  disown
  until_done sql SELECT
}
