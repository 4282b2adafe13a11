apiVersion: v2
name: ottla
description: A cluster of Ottla, a drop-in replacement for Apache Kafka
type: application
# Both versions are the one in Cargo.toml. A test compares them.
version: 0.4.0
appVersion: "0.4.0"
kubeVersion: ">=1.30.0-0"
keywords: [kafka, streaming, queue]
