//! JSON Schemas and their payloads, for the schema registry.
