# Ottla with its graphs. Run this in the repository, then open http://localhost:3000:
#
#   docker compose -f deploy/monitoring/compose.yaml up
#
# Prometheus has its own page at http://localhost:9090, with graphs of single queries and the state of the alerts.
services:
  ottla:
    image: ottla
    build: ../..
    ports: ["9092:9092"]
    environment:
      # Clients on this machine connect to localhost:9092, and clients in other containers to ottla:29092.
      KAFKA_LISTENERS: PLAINTEXT://:9092,DOCKER://:29092
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://localhost:9092,DOCKER://ottla:29092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,DOCKER:PLAINTEXT
      KAFKA_OTTLA_HTTP_ADDRESS: 0.0.0.0:9404
    volumes: ["data:/var/lib/kafka/data"]

  prometheus:
    image: prom/prometheus
    ports: ["9090:9090"]
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ./alerts.yml:/etc/prometheus/alerts.yml:ro

  grafana:
    image: grafana/grafana
    ports: ["3000:3000"]
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/ottla.json
    volumes:
      - ./grafana-dashboard.json:/etc/grafana/ottla.json:ro
      - ./grafana-datasource.yml:/etc/grafana/provisioning/datasources/ottla.yml:ro

volumes:
  data:
