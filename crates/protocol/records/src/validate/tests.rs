//! Compares the validation with the answers of Kafka 4.4.0 to the same batches in raw Produce requests.
//! Comments name the differences.

mod accepted;
mod refused;
mod rewritten;
