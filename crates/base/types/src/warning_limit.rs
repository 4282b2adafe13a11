//! Limits repeated warnings, for example about a misconfigured node that retries forever.

use std::{
    collections::BTreeSet,
    hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash},
    sync::{Mutex, MutexGuard, PoisonError},
};

use crate::Millis;

/// Allows one warning per distinct subject. After warnings about `SUBJECTS` subjects, it suppresses all
/// warnings for `QUIET_MS`, and then forgets the subjects.
#[derive(Debug, Default)]
pub struct WarningLimit<const SUBJECTS: usize, const QUIET_MS: i64>(Mutex<Warned>);

/// Allows each warning text once, and needs no clock. Use it with [`warn_once!`](crate::warn_once).
pub type WarnOnce = WarningLimit<100, 0>;

/// Allows one warning per minute about a persistent problem, even if the problem comes and goes.
pub type WarnEachMinute = WarningLimit<1, 60_000>;

#[derive(Debug, Default)]
struct Warned {
    /// Hashes of the subjects, so that long names supplied by clients take no extra memory.
    subjects: BTreeSet<u64>,
    last_warning: Millis,
    /// True if a warning was logged and the problem has not ended yet.
    is_reported: bool,
}

impl<const SUBJECTS: usize, const QUIET_MS: i64> WarningLimit<SUBJECTS, QUIET_MS> {
    /// True if the caller must log its warning about `subject`. `now` is monotonic.
    pub fn admits(&self, subject: impl Hash, now: Millis) -> bool {
        let mut warned = self.lock();
        if warned.subjects.len() >= SUBJECTS {
            if now.since(warned.last_warning) < QUIET_MS {
                return false;
            }
            warned.subjects.clear();
        }
        let is_new = warned.subjects.insert(BuildHasherDefault::<DefaultHasher>::new().hash_one(subject));
        if is_new {
            warned.last_warning = now;
            warned.is_reported = true;
        }
        is_new
    }

    /// Records that the problem is gone, and returns true if there was a warning, so that the caller can log
    /// the recovery. If `QUIET_MS` is 0, all subjects may be warned about again.
    pub fn resolve(&self) -> bool {
        let mut warned = self.lock();
        if QUIET_MS == 0 {
            warned.subjects.clear();
        }
        std::mem::take(&mut warned.is_reported)
    }

    fn lock(&self) -> MutexGuard<'_, Warned> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl WarnEachMinute {
    /// True if the caller must log the problem. `now` is monotonic.
    pub fn warns(&self, now: Millis) -> bool {
        self.admits((), now)
    }
}

/// Logs a warning with the caller's logger, unless the given [`WarnOnce`] has seen the same text.
#[macro_export]
macro_rules! warn_once {
    ($limit:expr, $($format:tt)+) => {{
        let text = format!($($format)+);
        if $crate::WarnOnce::admits(&$limit, &text, $crate::Millis(0)) {
            ::tracing::warn!("{text}");
        }
    }};
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn admits_each_subject_once_when_they_alternate() {
        let limit = WarnOnce::default();
        let admits = |subject: u8| limit.admits(subject, Millis(0));
        assert!((0..16).all(admits));
        assert!(!(0..16).any(admits));
        assert!(limit.resolve() && admits(0));
    }

    #[test]
    fn stays_quiet_when_subjects_are_too_many() {
        let limit = WarningLimit::<3, 10>::default();
        let admits = |subject: u8, now| limit.admits(subject, Millis(now));
        assert!(admits(0, 0) && !admits(0, 10));
        assert!(admits(1, 10) && admits(2, 10));
        assert!(!admits(3, 19) && !admits(0, 19));
        assert!(admits(3, 20));
        assert_eq!(limit.lock().subjects.len(), 1);
    }

    #[test]
    fn stays_quiet_when_problem_comes_and_goes() {
        let limit = WarnEachMinute::default();
        assert!(!limit.resolve() && limit.warns(Millis(0)) && limit.resolve());
        assert!(!limit.warns(Millis(1)) && !limit.resolve());
        assert!(limit.warns(Millis(60_000)));
    }
}
