//! Creates random numbers and ids. Other crates get random numbers as arguments, so that tests can choose
//! them.

use rand::{RngCore, SeedableRng, rngs::StdRng};
use uuid::Uuid;

/// Returns a generator that the operating system has seeded.
pub(crate) fn random() -> Box<dyn FnMut() -> u64 + Send> {
    let mut rng = StdRng::from_os_rng();
    Box::new(move || rng.next_u64())
}

/// Returns a random id for this start of the process.
pub(crate) fn incarnation_id() -> Uuid {
    let mut random = random();
    Uuid::from_u128(u128::from(random()) << 64 | u128::from(random()))
}
