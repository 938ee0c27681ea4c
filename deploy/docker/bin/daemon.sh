#!/bin/sh
# All of Flink's scripts; the name that it is called by says which one it is:
#
#   jobmanager.sh, taskmanager.sh, standalone-job.sh, historyserver.sh   start|start-foreground|stop|stop-all [OPTION]…
#   start-cluster.sh, stop-cluster.sh                                    on the machines of conf/masters and conf/workers
#
# `perennial` is the program beside it, or the one in the PATH; `conf` and `log` are directories beside that of the scripts.
set -eu
bin=$(dirname "$(readlink -f "$0")")
home=${bin%/*}
PATH=$bin:$PATH
[ ! -d "$home/conf" ] || export FLINK_CONF_DIR="${FLINK_CONF_DIR:-$home/conf}"

# The value of an option that is in force; nothing for none.
option() {
  perennial config show 2>/dev/null | sed -n "s/^$1: //p" | sed "s/^~$//; s/^'\(.*\)'$/\1/"
}

# Whether a process of ours has this id. The id may be another program's by now.
is_ours() {
  readlink "/proc/$1/exe" | grep -q perennial
}

# Ends a process: by force when it takes too long.
stop() {
  kill "$1"
  for _ in $(seq 300); do
    is_ours "$1" || return 0
    sleep 0.1
  done
  kill -9 "$1"
}

# daemon VERB NAME PROCESS [OPTION]…: the name is the one that Flink's files have.
daemon() {
  verb=$1 name=$2 process=$3
  shift 3
  if [ "$verb" = start-foreground ]; then
    # One stream for the log, in order.
    exec perennial "$process" "$@" 2>&1
  fi
  name=flink-${FLINK_IDENT_STRING:-${USER:-}}-$name
  directory=$(option env.pid.dir)
  ids=$directory/$name.pid
  running=
  if [ -e "$ids" ]; then
    while read -r id; do ! is_ours "$id" || running="$running $id"; done <"$ids"
  fi
  case $verb in
  start)
    log=$(option env.log.dir)
    [ -n "$log" ] || { [ -d "$home/log" ] && [ -w "$home/log" ] && log=$home/log; } || log=$directory
    mkdir -p "$directory" "$log"
    FLINK_LOG_DIR=$log setsid perennial "$process" -D log.stderr=false "$@" >"$log/$name.out" 2>&1 </dev/null &
    running="$running $!"
    # Long enough to hear what is wrong with its options.
    sleep 1
    is_ours $! || { cat "$log/$name.out" >&2 && exit 1; }
    echo "$process is started, process id $!"
    ;;
  stop)
    [ -n "$running" ] || echo "no $process is running"
    last=${running##* }
    running=${running% *}
    [ -z "$last" ] || stop "$last"
    ;;
  stop-all)
    for id in $running; do stop "$id"; done
    running=
    ;;
  esac
  # shellcheck disable=SC2086 # one a line
  if [ -n "$running" ]; then printf '%s\n' $running >"$ids"; else rm -f "$ids"; fi
}

# on_each FILE SCRIPT VERB: the script on each machine that a file of the configuration lists, else on this one.
on_each() {
  for host in $(sed 's/#.*//' "${FLINK_CONF_DIR:-conf}/$1" 2>/dev/null || echo localhost); do
    # A JobManager is told its host and, where the file has one, its port.
    if [ "$1" = masters ]; then address=$(echo "$host" | tr : ' '); else address=; fi
    # shellcheck disable=SC2086,SC2029 # words, for the shell over there too
    case ${host%%:*} in
    localhost | 127.0.0.1) "$bin/$2" "$3" $address ;;
    *) ssh -n ${FLINK_SSH_OPTS:-} "${host%%:*}" "'$bin/$2' $3 $address" ;;
    esac
  done
}

# Several JobManagers are one group, and each of its machines has one.
jobmanagers() {
  if [ -n "$(option jobmanager.raft.peers)" ]; then on_each masters jobmanager.sh "$1"; else "$bin/jobmanager.sh" "$1"; fi
}

script=${0##*/} verb=${1:-}
case $script:$verb in
start-cluster.sh:*) jobmanagers start && on_each workers taskmanager.sh start ;;
stop-cluster.sh:*) on_each workers taskmanager.sh stop && jobmanagers stop ;;
*:start | *:start-foreground | *:stop | *:stop-all)
  shift
  case $script in
  jobmanager.sh) daemon "$verb" standalonesession jobmanager "$@" ;;
  taskmanager.sh) daemon "$verb" taskexecutor taskmanager "$@" ;;
  standalone-job.sh) daemon "$verb" standalonejob standalone-job "$@" ;;
  historyserver.sh) daemon "$verb" historyserver history-server "$@" ;;
  *) echo "$script is none of Flink's scripts" >&2 && exit 2 ;;
  esac
  ;;
*) echo "Usage: $script start|start-foreground|stop|stop-all [OPTION]…" >&2 && exit 1 ;;
esac
