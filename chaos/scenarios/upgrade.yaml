about: The processes of a release are upgraded one by one, and rolled back before the last JobManager
cluster: {released: true, slots: 4}
load: {files: checkpoint}
steps:
  - let old = leader
  - let new = follower
  - use today
  - stop $new for 0s
  - heal
  - &together |
    sh # both command lines run jobs of both builds through every member
    for binary in "$RELEASED" bin/perennial; do
      for member in ${PERENNIAL_ENDPOINTS//,/ }; do "$binary" -m "$member" run -p 4 --job-classname trivial "$binary"; done
    done
  - kill tm-1 for 0s
  - heal
  - do perennial raft transfer-leader $new
  - heal
  - *together
  - do perennial raft transfer-leader $old
  - heal
  - stop $old for 0s
  - heal
  - *together
  # Two members are new. Both go back, and then all three go forward.
  - use released
  - each: [$new, $old]
    steps: [stop $it for 0s, heal]
  - *together
  - use today
  - each: [jm-1, jm-2, jm-3]
    steps: [stop $it for 0s, heal]
  - sh for job in $JOB $FILES_JOB; do perennial job get $job | grep -E '^Restarts +0$'; done
  - do perennial tm drain tm-2
  - stop tm-2 for 0s
  - heal
  - sh perennial checkpoint $FILES_JOB
expect: {restarts: 0..1}
