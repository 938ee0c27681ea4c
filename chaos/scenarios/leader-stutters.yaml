about: The leader is paused repeatedly for about the election timeout
tier: quick
steps:
  - each: [75ms, 150ms, 300ms]
    steps:
      - pause leader for $it
      - heal
  # The election timeout grows on a busy machine, so the last pause lasts until it has expired.
  - let old = leader
  - pause $old
  - wait leader except $old
  - heal
expect: {restarts: 0, elections: 1..4, processing-pause: 200ms, late: 1s}
