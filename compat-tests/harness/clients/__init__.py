"""Real clients: librdkafka, the JVM, and loads in separate processes."""
