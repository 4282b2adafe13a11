//! Compares the validation with Kafka 4.4.0's responses to the same batches in raw Produce requests. Comments
//! point out the differences.

mod accepted;
mod refused;
mod rewritten;
