//! Creates random numbers and ids. Other crates get random numbers as arguments, so that tests can choose
//! them.

use rand::{Rng, rngs::StdRng};
use uuid::Uuid;

/// Returns a generator that the operating system has seeded.
pub(crate) fn random() -> Box<dyn FnMut() -> u64 + Send> {
    let mut rng = rand::make_rng::<StdRng>();
    Box::new(move || rng.next_u64())
}

/// Returns a random id for this run of the process. Its UUID version tells other nodes that this is Ottla and
/// not Kafka.
pub(crate) fn incarnation_id() -> Uuid {
    let mut random = random();
    uuid::Builder::from_custom_bytes(Uuid::from_u64_pair(random(), random()).into_bytes()).into_uuid()
}
