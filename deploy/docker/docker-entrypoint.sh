#!/bin/sh
# Flink's verbs; anything else is run as it is. Started as root, it becomes the user flink first.
#
# Nothing is configured here: the binary itself reads the files in conf, FLINK_PROPERTIES and the other variables. No file is
# written, so the configuration may be mounted read-only.
set -eu

as_flink=
# Only this shell's test knows of read-only file systems.
# shellcheck disable=SC2016 # it is for that shell
can_write() { $as_flink bash -c '[ -w "$0" ]' "$1"; }

# Root without the right to become another user stays what it is.
if [ "$(id -u)" = 0 ] && gosu flink true 2>/dev/null; then
  as_flink='gosu flink'
  # Docker makes what a volume lacks, and it is root's. A directory that holds files stays its user's, unless they are our metadata.
  [ ! -d /data/meta ] || find /data ! -user flink -exec chown -h flink:flink {} + || true
  while read -r _ _ _ _ directory _; do
    case $directory in / | /proc* | /sys* | /dev*) continue ;; esac
    if [ -d "$directory" ] && [ -z "$(ls -A "$directory")" ] && ! can_write "$directory"; then
      # It may be mounted read-only.
      chown flink:flink "$directory" 2>/dev/null || true
    fi
  done </proc/self/mountinfo
fi
# Users mount files of their own there, too.
if ! can_write /data && perennial config show 2>/dev/null | grep -qx 'jobmanager.data-dir: /data'; then
  export PERENNIAL__JOBMANAGER__DATA_DIR=/tmp/perennial/data
  case $* in *jobmanager* | *standalone-job*)
    echo "/data cannot be written by $($as_flink id -u): the metadata of this JobManager is in /tmp and goes with the container" >&2
    ;;
  esac
fi

case "${1:-help}" in
help)
  cat <<'USAGE'
Usage: docker run IMAGE COMMAND [-D key=value]…

  jobmanager        a JobManager; jobmanager.raft.peers makes several of them one group
  taskmanager       a TaskManager
  standalone-job    a JobManager for one application
  history-server    shows ended jobs from historyserver.archive.fs.dir, on port 8082
  help              this text
  anything else     is run as it is: flink list, jobmanager.sh start-foreground, bash

Options, from low to high:
  /opt/flink/conf/config.yaml, or flink-conf.yaml beside it
  JOB_MANAGER_RPC_ADDRESS, TASK_MANAGER_NUMBER_OF_TASK_SLOTS
  FLINK_PROPERTIES, which holds YAML: lines such as `key: value`, or nested
  PERENNIAL__KEY__OF__OPTION=value
  -D key=value
`perennial config show --origin` shows what is in force.

Ports listen on all interfaces of the container. Without TLS and tokens, publish them only on loopback: -p 127.0.0.1:8081:8081
USAGE
  ;;
jobmanager | taskmanager | standalone-job | history-server)
  # One stream for the log, in order.
  exec $as_flink perennial "$@" 2>&1
  ;;
*)
  exec $as_flink "$@"
  ;;
esac
