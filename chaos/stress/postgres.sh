# Runs a program of the newest installed PostgreSQL. Its server refuses to run as root.
# shellcheck shell=bash
pg() {
  local program as=()
  program=$(find /usr/lib/postgresql -name "$1" | sort -V | tail -n 1)
  ((EUID)) || as=(runuser -u postgres --)
  (cd / && "${as[@]}" "$program" "${@:2}")
}
