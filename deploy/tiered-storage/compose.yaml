# Ottla with tiered storage on SeaweedFS, an S3-compatible server. Run this in the repository:
#
#   docker compose -f deploy/tiered-storage/compose.yaml up
#
# Then create a tiered topic, as in docs/tiered-storage.md. http://localhost:8888/buckets/records/ shows the objects.
x-credentials: &credentials
  AWS_ACCESS_KEY_ID: example
  AWS_SECRET_ACCESS_KEY: only-for-this-example

services:
  ottla:
    image: ottla
    build: ../..
    ports: ["9092:9092"]
    environment:
      <<: *credentials
      AWS_ENDPOINT_URL: http://s3:8333
      KAFKA_OTTLA_REMOTE_STORAGE_URL: s3://records/ottla
      # Uploaded segments leave the disk within a second, so the effect is easy to see.
      KAFKA_LOG_RETENTION_CHECK_INTERVAL_MS: 1000
    volumes: ["data:/var/lib/kafka/data"]
    depends_on:
      s3: { condition: service_healthy }

  s3:
    image: chrislusf/seaweedfs:4.18
    command: server -s3 -ip=s3 -ip.bind=0.0.0.0 -master.peers=none -master.telemetry=false
    ports: ["127.0.0.1:8888:8888"]
    environment: *credentials
    volumes: ["objects:/data"]
    healthcheck:
      # The first check creates the bucket.
      test: >-
        wget -q -O /dev/null http://127.0.0.1:8888/buckets/records/ ||
        { echo 's3.bucket.create -name records' | weed shell -master=127.0.0.1:9333; false; }
      interval: 2s
      retries: 30

volumes:
  data:
  objects:
