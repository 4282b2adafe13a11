//! Share sessions: the partitions that each consumer fetches from this broker.
//!
//! A session belongs to one member of a group, and ends when its connection closes. Epoch 0 opens it, and -1
//! closes it. ShareFetch and ShareAcknowledge increment the same epoch. A rejected request leaves the session
//! unchanged.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use ottla_types::{ErrorCode, TopicPartitionId};

/// The epoch of a request that opens a session.
pub const OPEN: i32 = 0;
/// The epoch of a request that closes a session.
pub const CLOSE: i32 = -1;

/// Maximum number of partitions in one session. Even a small request has to visit all of them.
const SESSION_PARTITIONS: usize = 16_384;
/// Estimated memory for one partition of a session, in bytes.
pub const PARTITION_BYTES: usize = 128;

/// The owner of a session.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Member {
    /// The group's id.
    pub group: Arc<str>,
    /// The member's id.
    pub id: Arc<str>,
}

/// The fields of a ShareFetch request that change a session.
#[derive(Clone, Copy, Debug)]
pub struct SessionFetch<'a> {
    /// The number of the request's connection.
    pub connection: u64,
    /// The request's epoch.
    pub epoch: i32,
    /// Partitions to add to the session, including those for which the request only has acknowledgements.
    pub listed: &'a BTreeSet<TopicPartitionId>,
    /// Partitions to remove from the session.
    pub forgotten: &'a BTreeSet<TopicPartitionId>,
}

/// The partitions of one fetch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SessionPartitions {
    /// All partitions of the session. Each fetch begins with a different partition, so that none starves.
    pub partitions: Vec<TopicPartitionId>,
    /// True if the request has opened the only session of its group.
    pub is_first: bool,
    /// Identifies the session's latest request, for [`Sessions::check`].
    pub request: u64,
}

/// Session counts, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SessionCounts {
    /// Open sessions.
    pub sessions: usize,
    /// Partitions of all sessions.
    pub partitions: usize,
}

#[derive(Debug)]
struct Session {
    connection: u64,
    /// The epoch of the next request.
    epoch: i32,
    request: u64,
    fetches: usize,
    partitions: BTreeSet<TopicPartitionId>,
}

/// The share sessions of a broker.
#[derive(Debug, Default)]
pub struct Sessions {
    sessions: BTreeMap<Member, Session>,
    by_connection: BTreeMap<u64, BTreeSet<Member>>,
    partitions: usize,
    requests: u64,
}

impl Sessions {
    /// Opens or continues a session. With [`CLOSE`], only checks that it exists.
    ///
    /// # Errors
    /// Those of [`acknowledge`](Self::acknowledge). `SHARE_SESSION_LIMIT_REACHED` if there would be more than
    /// `max_sessions`, or if the partitions of all sessions would need more than `max_bytes`.
    pub fn fetch(
        &mut self,
        member: &Member,
        fetch: SessionFetch<'_>,
        max_sessions: usize,
        max_bytes: usize,
    ) -> Result<SessionPartitions, ErrorCode> {
        if fetch.epoch == CLOSE {
            return self.acknowledge(member, CLOSE).map(|()| SessionPartitions::default());
        }
        // Compute the new size before changing anything, so that a rejected request leaves the session as it
        // was. A request that opens a session keeps none of the member's previous partitions.
        let none = BTreeSet::new();
        let old_partitions = self.sessions.get(member).map_or(&none, |session| &session.partitions);
        let (kept, forgotten) =
            if fetch.epoch == OPEN { (&none, &none) } else { (old_partitions, fetch.forgotten) };
        let added: Vec<_> =
            fetch.listed.difference(kept).filter(|id| !forgotten.contains(id)).copied().collect();
        let size = kept.len() + added.len() - forgotten.intersection(kept).count();
        let total_partitions = self.partitions - old_partitions.len() + size;
        let is_full =
            fetch.epoch == OPEN && !self.sessions.contains_key(member) && self.sessions.len() >= max_sessions;
        if is_full || size > SESSION_PARTITIONS || total_partitions * PARTITION_BYTES > max_bytes {
            return Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED);
        }
        if fetch.epoch == OPEN {
            self.open(member, fetch.connection);
        }
        let session = next_request(self.sessions.get_mut(member), fetch.epoch, &mut self.requests)?;
        session.partitions.extend(&added);
        for id in forgotten {
            session.partitions.remove(id);
        }
        self.partitions = total_partitions;
        let mut partitions: Vec<_> = session.partitions.iter().copied().collect();
        // Begin with a different partition in each fetch, so that none starves.
        partitions.rotate_left(session.fetches.checked_rem(size).unwrap_or(0));
        session.fetches = session.fetches.wrapping_add(1);
        let request = session.request;
        Ok(SessionPartitions {
            partitions,
            is_first: fetch.epoch == OPEN && self.members_of_group(&member.group).nth(1).is_none(),
            request,
        })
    }

    /// True if a member of the group has a session.
    #[must_use]
    pub fn has_group(&self, group: &Arc<str>) -> bool {
        self.members_of_group(group).next().is_some()
    }

    /// Continues a session for ShareAcknowledge. With [`CLOSE`], only checks that it exists.
    ///
    /// # Errors
    /// `SHARE_SESSION_NOT_FOUND`, `INVALID_SHARE_SESSION_EPOCH`.
    pub fn acknowledge(&mut self, member: &Member, epoch: i32) -> Result<(), ErrorCode> {
        match epoch {
            OPEN => Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH),
            CLOSE => self.sessions.get(member).map(drop).ok_or(ErrorCode::SHARE_SESSION_NOT_FOUND),
            _ => next_request(self.sessions.get_mut(member), epoch, &mut self.requests).map(drop),
        }
    }

    /// Checks that a waiting fetch is still the latest request of its session.
    ///
    /// # Errors
    /// `SHARE_SESSION_NOT_FOUND`, `INVALID_SHARE_SESSION_EPOCH`.
    pub fn check(&self, member: &Member, request: u64) -> Result<(), ErrorCode> {
        let session = self.sessions.get(member).ok_or(ErrorCode::SHARE_SESSION_NOT_FOUND)?;
        if session.request == request { Ok(()) } else { Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH) }
    }

    /// Removes a session. The driver then releases the member's records.
    pub fn close(&mut self, member: &Member) {
        let Some(session) = self.sessions.remove(member) else { return };
        self.partitions -= session.partitions.len();
        let members = self.by_connection.entry(session.connection).or_default();
        members.remove(member);
        if members.is_empty() {
            self.by_connection.remove(&session.connection);
        }
    }

    /// Removes the sessions of a closed connection, and returns their members.
    pub fn close_connection(&mut self, connection: u64) -> BTreeSet<Member> {
        let members = self.by_connection.remove(&connection).unwrap_or_default();
        members.iter().for_each(|member| self.close(member));
        members
    }

    /// Returns the session counts, for metrics.
    #[must_use]
    pub fn counts(&self) -> SessionCounts {
        SessionCounts { sessions: self.sessions.len(), partitions: self.partitions }
    }

    fn members_of_group(&self, group: &Arc<str>) -> impl Iterator<Item = &Member> {
        let first = Member { group: group.clone(), id: "".into() };
        self.sessions
            .range(first..)
            .map(|(member, _)| member)
            .take_while(move |member| member.group == *group)
    }

    /// Replaces the member's session. As in Kafka, the member keeps its records.
    fn open(&mut self, member: &Member, connection: u64) {
        self.close(member);
        let session =
            Session { connection, epoch: OPEN, request: 0, fetches: 0, partitions: BTreeSet::new() };
        self.sessions.insert(member.clone(), session);
        self.by_connection.entry(connection).or_default().insert(member.clone());
    }
}

/// Checks a request's epoch, advances the session's epoch, and makes this request the session's latest.
/// `requests` is the broker-wide counter from which request ids are taken.
fn next_request<'a>(
    session: Option<&'a mut Session>,
    epoch: i32,
    requests: &mut u64,
) -> Result<&'a mut Session, ErrorCode> {
    let session = session.ok_or(ErrorCode::SHARE_SESSION_NOT_FOUND)?;
    if session.epoch != epoch {
        return Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH);
    }
    *requests += 1;
    session.epoch = epoch.checked_add(1).unwrap_or(1);
    session.request = *requests;
    Ok(session)
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use ottla_types::TopicId;

    use super::*;

    fn member(id: &str) -> Member {
        Member { group: "g".into(), id: id.into() }
    }

    fn fetch(
        sessions: &mut Sessions,
        id: &str,
        epoch: i32,
        listed: Range<i32>,
    ) -> Result<Vec<i32>, ErrorCode> {
        let listed = listed.map(|partition| TopicPartitionId { topic: TopicId::ZERO, partition }).collect();
        let fetch = SessionFetch { connection: 7, epoch, listed: &listed, forgotten: &BTreeSet::new() };
        let selection = sessions.fetch(&member(id), fetch, 2, 30_000 * PARTITION_BYTES)?;
        Ok(selection.partitions.iter().map(|id| id.partition).collect())
    }

    #[test]
    fn begins_each_fetch_with_another_partition() {
        let mut sessions = Sessions::default();
        assert_eq!(fetch(&mut sessions, "a", 0, 0..2), Ok(vec![0, 1]));
        // Acknowledgements between the fetches must not keep one partition in front.
        assert_eq!(sessions.acknowledge(&member("a"), 1), Ok(()));
        assert_eq!(fetch(&mut sessions, "a", 2, 0..0), Ok(vec![1, 0]));
    }

    #[test]
    fn keeps_the_session_when_a_request_is_refused() {
        let mut sessions = Sessions::default();
        assert_eq!(fetch(&mut sessions, "a", 0, 0..1), Ok(vec![0]));
        assert_eq!(fetch(&mut sessions, "a", 0, 0..20_000), Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED));
        assert_eq!(fetch(&mut sessions, "a", 5, 1..2), Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH));
        assert_eq!(fetch(&mut sessions, "a", 1, 0..0), Ok(vec![0]));
    }

    #[test]
    fn refuses_partitions_beyond_the_memory_of_all_sessions() {
        let mut sessions = Sessions::default();
        assert!(fetch(&mut sessions, "a", 0, 0..15_000).is_ok());
        assert_eq!(fetch(&mut sessions, "b", 0, 0..15_001), Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED));
        assert!(fetch(&mut sessions, "b", 0, 0..15_000).is_ok());
    }

    #[test]
    fn frees_places_when_the_connection_closes() {
        let mut sessions = Sessions::default();
        for id in ["a", "b", "b"] {
            assert_eq!(fetch(&mut sessions, id, 0, 0..1), Ok(vec![0]));
        }
        assert_eq!(fetch(&mut sessions, "c", 0, 0..1), Err(ErrorCode::SHARE_SESSION_LIMIT_REACHED));
        assert_eq!(sessions.counts(), SessionCounts { sessions: 2, partitions: 2 });
        assert_eq!(sessions.close_connection(7), [member("a"), member("b")].into());
        assert_eq!(sessions.counts(), SessionCounts::default());
        assert!(sessions.by_connection.is_empty());
    }
}
