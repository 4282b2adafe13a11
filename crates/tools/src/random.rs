//! Random numbers for authentication, salts and member ids.

use rand::{RngCore as _, SeedableRng as _, rngs::StdRng};

/// Returns a generator that the operating system has seeded.
pub(crate) fn random() -> Box<dyn FnMut() -> u64 + Send> {
    let mut rng = StdRng::from_os_rng();
    Box::new(move || rng.next_u64())
}
