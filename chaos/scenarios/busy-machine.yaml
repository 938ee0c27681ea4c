about: Other programs keep all CPUs and the disk busy
needs: [processes]
steps:
  - |
    do # keep the processors and the disk busy for 20 s
    for core in $(seq "$(nproc)"); do timeout --foreground 20 sh -c 'while :; do :; done' & done
    timeout --foreground 20 sh -c 'while :; do dd if=/dev/zero of=noise bs=256k count=256 oflag=dsync 2>/dev/null; done' || true
expect: {restarts: 0, elections: 0, tries: 1}
