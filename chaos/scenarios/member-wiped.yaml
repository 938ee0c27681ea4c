about: A follower comes back with an empty disk, is refused, and is replaced
steps:
  - let lost = follower
  - kill $lost
  - wipe $lost
  - start $lost expect-failure
  - do perennial member replace $lost
  - heal
  - kill leader for 1s
expect: {restarts: 0, processing-pause: 200ms, late: 1s}
