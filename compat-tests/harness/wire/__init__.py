"""Kafka's protocol over plain sockets: frames, schemas, record batches, and a proxy."""
