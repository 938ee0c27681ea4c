# Part of `start`: certificates, ports and clients of a broker with security.
# shellcheck shell=bash

# Takes DIR and three ports. Writes the broker's options to DIR/security.properties and those of clients beside it. Prints the listeners.
secure() {
  local dir=$1 ssl=127.0.0.1:$2 sasl_ssl=127.0.0.1:$3 sasl_plaintext=127.0.0.1:$4
  certificates "$dir"
  local jaas=org.apache.kafka.common.security
  local plain="$jaas.plain.PlainLoginModule required" scram="$jaas.scram.ScramLoginModule required"
  local oauth="$jaas.oauthbearer.OAuthBearerLoginModule required"
  local alice='username="alice" password="wonderland"'

  {
    echo "listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_SSL:SASL_SSL,SASL_PLAINTEXT:SASL_PLAINTEXT
ssl.keystore.type=PEM
ssl.keystore.location=$dir/broker.pem
ssl.truststore.type=PEM
ssl.truststore.location=$dir/ca.pem
listener.name.ssl.ssl.client.auth=required
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER"
    for listener in sasl_ssl sasl_plaintext; do
      echo "listener.name.$listener.plain.sasl.jaas.config=$plain user_alice=\"wonderland\";
listener.name.$listener.scram-sha-256.sasl.jaas.config=$scram;
listener.name.$listener.scram-sha-512.sasl.jaas.config=$scram;
listener.name.$listener.oauthbearer.sasl.jaas.config=$oauth unsecuredLoginStringClaim_sub=\"broker\";"
    done
  } >"$dir/security.properties"

  local truststore="ssl.truststore.type=PEM
ssl.truststore.location=$dir/ca.pem"
  local login="sasl.mechanism=SCRAM-SHA-512
sasl.jaas.config=$scram $alice;"
  echo "bootstrap.servers=$ssl
security.protocol=SSL
$truststore
ssl.keystore.type=PEM
ssl.keystore.location=$dir/client.pem" >"$dir/ssl.properties"
  echo "bootstrap.servers=$sasl_ssl
security.protocol=SASL_SSL
$truststore
$login" >"$dir/sasl_ssl.properties"
  echo "bootstrap.servers=$sasl_plaintext
security.protocol=SASL_PLAINTEXT
$login" >"$dir/sasl_plaintext.properties"
  echo "SSL://$ssl,SASL_SSL://$sasl_ssl,SASL_PLAINTEXT://$sasl_plaintext"
}

# A CA in ca.pem, and a certificate with its key in broker.pem and client.pem.
certificates() {
  command -v openssl >/dev/null || { echo "certificates need the program openssl" >&2 && exit 77; }
  local dir=$1 name
  local key=(-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 365)
  openssl req -x509 "${key[@]}" -subj /CN=kafka-ca -keyout "$dir/ca.key" -out "$dir/ca.pem" 2>/dev/null
  for name in broker client; do
    openssl req "${key[@]}" -subj "/CN=$name" -keyout "$dir/$name.key" -out "$dir/$name.csr" 2>/dev/null
    openssl x509 -req -in "$dir/$name.csr" -CA "$dir/ca.pem" -CAkey "$dir/ca.key" -CAcreateserial -days 365 \
      -extfile <(echo subjectAltName=IP:127.0.0.1,DNS:localhost) -out "$dir/$name.crt" 2>/dev/null
    cat "$dir/$name.key" "$dir/$name.crt" "$dir/ca.pem" >"$dir/$name.pem"
    rm "$dir/$name".{key,csr,crt}
  done
}
