about: Each TaskManager is drained and restarted, as for maintenance
needs: [processes]
steps:
  - each: [tm-1, tm-2]
    steps:
      - do perennial tm drain $it
      - stop $it for 0s
      - until perennial status
      - heal
expect: {elections: 0}
