about: A sync of the leader fails, so its process exits at once
needs: [processes, root, strace]
steps:
  - arm nowhere
  - let old = leader
  - sh strace -f -p $old_pid -o syncs -e trace=fdatasync -e inject=fdatasync:error=EIO &
  - crash for 1s
  - sh grep -q INJECTED syncs
expect: {restarts: 0, elections: 1.., processing-pause: 200ms, late: 1s}
