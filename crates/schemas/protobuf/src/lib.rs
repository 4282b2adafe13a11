//! Protobuf's schemas and payloads, for the schema registry.
