//! The order in which passwords are checked (ADR 0071).
//!
//! Only the first attempt of each line waits for the check, so a flood delays only its own line. No line gets
//! more guesses than the limits allow. So a visitor that lies about its line gains no guess.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use axum::http::HeaderMap;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::{Remote, guesses::machine};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Line {
    /// The browsers with this mark.
    Known(u64),
    /// A machine, and the visitor that it names. This line leads into that of the machine.
    Behind(IpAddr, Option<IpAddr>),
    Machine(IpAddr),
}

/// The lines that are in use. The number of connections limits them.
#[derive(Default)]
pub(crate) struct Lines(Mutex<BTreeMap<Line, Arc<Semaphore>>>);

impl Lines {
    /// Waits until an attempt is the first of its lines. The caller has verified `mark`.
    pub(crate) async fn enter(&self, remote: &Remote, mark: Option<u64>) -> Vec<OwnedSemaphorePermit> {
        let from = machine(remote.address.ip());
        let lines = match mark {
            Some(mark) => vec![Line::Known(mark)],
            None => vec![Line::Behind(from, remote.forwarded_for.map(machine)), Line::Machine(from)],
        };
        let mut places = Vec::new();
        for line in lines {
            places.extend(self.get(line).acquire_owned().await);
        }
        places
    }

    fn get(&self, line: Line) -> Arc<Semaphore> {
        let mut lines = self.0.lock();
        lines.retain(|_, line| Arc::strong_count(line) > 1);
        lines.entry(line).or_insert_with(|| Semaphore::new(1).into()).clone()
    }
}

/// Returns the address that the nearest proxy has added. The visitor may have written all earlier ones.
pub(crate) fn forwarded_for(headers: &HeaderMap) -> Option<IpAddr> {
    let list = headers.get_all("x-forwarded-for").iter().next_back()?;
    let last = str::from_utf8(list.as_bytes().rsplit(|byte| *byte == b',').next()?).ok()?.trim();
    last.parse().or_else(|_| last.parse().map(|it: SocketAddr| it.ip())).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn takes_the_last_address_when_a_visitor_adds_others() {
        for lines in [&["10.0.0.7"][..], &["ä, 1.1.1.1, 10.0.0.7:80"], &["1.1.1.1", "10.0.0.7"]] {
            let mut headers = HeaderMap::new();
            for line in lines {
                headers.append("x-forwarded-for", line.as_bytes().try_into().expect("a value"));
            }
            assert_eq!(forwarded_for(&headers), Some([10, 0, 0, 7].into()));
        }
    }
}
