# shellcheck shell=bash disable=SC2154 # common.sh sets the variables
# For the writers that run the release under strace. Source it after common.sh.

# Writes a program that takes the place of the binary, and runs it and its children under strace. Arguments: the program's name, and options
# of strace. The log is NAME.trace. With -D the binary keeps the pid of the program, and strace ends with the last traced process.
under_strace() {
  {
    echo '#!/usr/bin/env bash'
    printf '%q ' exec strace -D -f --seccomp-bpf -o "$work/$1.trace" "${@:2}" "$binary"
    echo '"$@"'
  } >"$work/$1"
  chmod +x "$work/$1"
}
# Starts a TaskManager. Arguments: its name, its slots, and further options.
start_taskmanager() {
  start taskmanager "$1" -D "taskmanager.jobmanagers=$(address jm-1 RPC)" -D "taskmanager.resource-id=$1" \
    -D "taskmanager.numberOfTaskSlots=$2" "${@:3}"
  until_done grep -q ' registered ' "$work/$1.log"
}
