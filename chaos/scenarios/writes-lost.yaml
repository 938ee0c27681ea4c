about: A sync of the only JobManager fails. It restarts with the page cache intact, writes more, and its machine reboots
cluster: {jobmanagers: 1}
steps:
  - lose-writes leader
  - until grep -q 'Input/output error' jm-1.log
  - wait 3 checkpoints
expect: {restarts: 0, elections: 2, processing-pause: 200ms, late: 1s}
