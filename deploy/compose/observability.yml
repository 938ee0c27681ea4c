# Prometheus and Grafana for the cluster of another file, such as ha.yml:
#
#   export COMPOSE_FILE=deploy/compose/ha.yml:deploy/compose/observability.yml COMPOSE_PROJECT_NAME=perennial
#   docker compose up -d
#
# Use the project name of that cluster, or none if it was started without one.
#
# The dashboard is at http://localhost:3000. Neither service asks readers to sign in, so both are published on loopback.
services:
  prometheus:
    image: ${PROMETHEUS_IMAGE:-prom/prometheus:v3.5.0}
    restart: unless-stopped
    ports:
      - "${PROMETHEUS_PORT:-127.0.0.1:9090}:9090"
    volumes:
      - ../prometheus/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../prometheus/alerts.yml:/etc/prometheus/alerts.yml:ro
      - prometheus:/prometheus

  grafana:
    image: ${GRAFANA_IMAGE:-grafana/grafana:12.1.0}
    restart: unless-stopped
    depends_on:
      - prometheus
    ports:
      - "${GRAFANA_PORT:-127.0.0.1:3000}:3000"
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/perennial.json
    volumes:
      - ../grafana/datasource.yml:/etc/grafana/provisioning/datasources/perennial.yml:ro
      - ../grafana/dashboards.yml:/etc/grafana/provisioning/dashboards/perennial.yml:ro
      - ../grafana/perennial.json:/etc/grafana/dashboards/perennial.json:ro
      - grafana:/var/lib/grafana

volumes:
  prometheus:
  grafana:
