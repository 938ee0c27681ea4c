about: With TLS, a follower restarts while name lookups take 1.2 s, and the leader is killed while they get no answer
cluster:
  before: perennial tls init --dir tls --hosts localhost
  options: {security.ssl.dir: $DIR/tls, security.ssl.rest.enabled: false}
steps:
  - slow-dns jobmanagers by 1200ms
  - kill follower for 1s
  - sleep 1s
  - wait replicated
  - heal
  - mute-dns jobmanagers
  - kill leader
  - wait leader
expect: {restarts: 0, elections: 1.., processing-pause: 200ms, late: 1s}
