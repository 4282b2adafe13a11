//! Random numbers for authentication, salts and member ids.

use rand::{Rng as _, rngs::StdRng};

/// Returns a generator that the operating system has seeded.
pub(crate) fn random() -> Box<dyn FnMut() -> u64 + Send> {
    let mut rng = rand::make_rng::<StdRng>();
    Box::new(move || rng.next_u64())
}
