about: A follower comes back with an older copy of its disk, is refused, and is replaced
needs: [processes]
steps:
  - let old = follower
  - kill $old
  - sh cp -a $old copy
  - heal
  - wait 5 checkpoints
  - kill $old
  - sh rm -r $old && mv copy $old
  - start $old in vain
  - sh grep -q 'an older copy was restored' $old.log
  - do rm -r $old/jobmanager-* && perennial member replace $old
expect: {restarts: 0, processing-pause: 200ms, late: 1s}
