about: The leader dies in each phase of an upgrade, a rollback and a rescale by `perennial deploy`
load: {rate: 2000, clients: false}
steps:
  - each: [deploy-preparing, deploy-savepoint, deploy-checkpoint, deploy-switching, ended, deploy-verifying, deploy-done]
    steps: [arm $it, deploy upgrade, crash for 0s, heal]
  - each: [deploy-verifying, deploy-rolling-back, deploy-done]
    steps: [arm $it, deploy broken, crash for 0s, heal]
  - arm deploy-rescaling
  - deploy parallelism 3
  - crash for 0s
  - heal
expect: {elections: 11..}
