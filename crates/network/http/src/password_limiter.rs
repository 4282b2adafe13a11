//! Rate limits password guessing.
//!
//! Behind a proxy, all clients share one address, so blocking an address would lock everybody out. Attempts
//! are therefore refused only for the user name that is being guessed, and guessing across many names is
//! slowed down instead.

use std::{
    collections::VecDeque,
    hash::{BuildHasher as _, RandomState},
    net::IpAddr,
};

use ottla_types::Millis;

/// Time for which a failed attempt counts, in milliseconds.
const WINDOW_MS: i64 = 60_000;
/// Maximum number of failures for one name from one address. Further attempts are refused.
const MAX_ADDRESS_FAILURES: usize = 10;
/// The same limit for one name from all addresses.
const MAX_NAME_FAILURES: usize = 100;
/// Milliseconds after a failure during which no password is checked. This also bounds the number of stored
/// failures.
const PAUSE_MS: i64 = 50;

/// The failed attempts of the last minute, oldest first.
#[derive(Default)]
pub(crate) struct PasswordLimiter {
    failures: VecDeque<Failure>,
    key: RandomState,
}

struct Failure {
    at: Millis,
    /// Stored as a hash, because names can be long, and users sometimes type their password into the name
    /// field.
    name: u64,
    from: IpAddr,
}

impl PasswordLimiter {
    /// Returns the milliseconds that an attempt must wait. `None` if it is refused.
    pub(crate) fn delay_ms(&mut self, name: &str, from: IpAddr, now: Millis) -> Option<i64> {
        self.failures.retain(|failure| now.since(failure.at) < WINDOW_MS);
        let hash = self.key.hash_one(name);
        // Exempt the empty name, which all OAuth users share. Their tokens cannot be guessed.
        let own = self.failures.iter().filter(|failure| failure.name == hash && !name.is_empty());
        let is_allowed = own.clone().count() < MAX_NAME_FAILURES
            && own.filter(|failure| failure.from == from).count() < MAX_ADDRESS_FAILURES;
        is_allowed.then(|| self.failures.back().map_or(0, |last| (PAUSE_MS - now.since(last.at)).max(0)))
    }

    pub(crate) fn add_failure(&mut self, name: &str, from: IpAddr, now: Millis) {
        self.failures.push_back(Failure { at: now, name: self.key.hash_one(name), from });
    }
}

/// Returns the part of an address that a client cannot choose freely: all of an IPv4 address, or the /64
/// prefix of an IPv6 address.
pub(crate) fn source_prefix(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => IpAddr::V6((address.to_bits() >> 64 << 64).into()),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(number: u8) -> IpAddr {
        [10, 0, 0, number].into()
    }

    #[test]
    fn refuses_only_that_name_when_ten_authentications_have_failed() {
        let mut guesses = PasswordLimiter::default();
        for name in ["ann", ""].repeat(10) {
            assert!(guesses.delay_ms(name, host(1), Millis(0)).is_some());
            guesses.add_failure(name, host(1), Millis(0));
        }
        assert_eq!(guesses.delay_ms("ann", host(1), Millis(59_999)), None);
        for (name, from, now) in [("bob", 1, 99), ("", 1, 99), ("ann", 2, 99), ("ann", 1, 60_000)] {
            assert_eq!(guesses.delay_ms(name, host(from), Millis(now)), Some(0), "{name} {from}");
        }
    }

    #[test]
    fn refuses_a_name_when_many_addresses_guess_it() {
        let mut guesses = PasswordLimiter::default();
        (0..100).for_each(|number| guesses.add_failure("ann", host(number), Millis(0)));
        assert_eq!(guesses.delay_ms("ann", host(200), Millis(99)), None);
    }

    #[test]
    fn limits_rate_and_memory_when_many_names_are_guessed() {
        let mut guesses = PasswordLimiter::default();
        let mut now = Millis(0);
        for name in (0..=2400).map(|number| number.to_string()) {
            now = now.plus(guesses.delay_ms(&name, host(1), now).expect("never refused"));
            guesses.add_failure(&name, host(1), now);
        }
        assert_eq!((now, guesses.failures.len()), (Millis(120_000), 1201));
    }
}
