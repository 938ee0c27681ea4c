about: Two TaskManagers cannot reach each other and the job needs both, so it names them and restarts until they do
cluster: {slots: 1}
steps:
  - cut tm-1 from tm-2 for 20s
  - until perennial job exceptions $JOB | grep 'cannot reach' | grep tm-1 | grep tm-2
  - heal
expect: {restarts: 1.., elections: 0}
