//! The holes with which logs were elected (docs/adr/0069).
//!
//! Leader epochs do not show a hole. So two logs are equal only if they also have the same list of holes.

use bytes::Bytes;
use ottla_types::{LeaderEpoch, Offset};

use crate::recovery::{Epochs, decode_epochs, encode_epochs};

/// Tag of three private fields of Fetch. Kafka's brokers ignore them.
///
/// - In a request, the empty field asks the leader to compare the holes of all its partitions.
/// - In a partition of that request, the field has [`Holes::epoch`] in four bytes, if there are holes.
/// - In a partition of the response, the field has the leader's [`Holes`], if they differ.
pub const HOLES_TAG: i32 = 0x4f55;

/// Maximum number of holes in a list. Beyond it, the two oldest count as one.
const MAX_HOLES: usize = 16;

/// The elections of logs with a hole, oldest first: the leader epoch, and the first missing offset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holes(Box<[(LeaderEpoch, Offset)]>);

impl Holes {
    /// The [`epoch`](Self::epoch) of the empty list.
    pub const NO_EPOCH: LeaderEpoch = -1;

    /// Returns the epoch of the last election. It identifies the list, because followers copy whole lists.
    pub fn epoch(&self) -> LeaderEpoch {
        self.0.last().map_or(Self::NO_EPOCH, |(epoch, _)| *epoch)
    }

    /// Returns the epoch and the first missing offset of each election before `epoch`.
    pub fn before(&self, epoch: LeaderEpoch) -> impl Iterator<Item = (LeaderEpoch, Offset)> {
        self.0.iter().copied().filter(move |(elected, _)| *elected < epoch)
    }

    /// Lists the hole of an election in `epoch`.
    pub fn add(&mut self, epoch: LeaderEpoch, hole: Offset) {
        let mut all: Epochs = [&self.0[..], &[(epoch, hole)]].concat();
        if all.len() > MAX_HOLES {
            let (_, oldest) = all.remove(0);
            all[0].1 = all[0].1.min(oldest);
        }
        self.0 = all.into();
    }

    /// Returns the first offset at which two logs may differ, although both have a record of `shared`. The
    /// leader of that epoch has settled all earlier holes.
    pub(crate) fn first_difference(&self, other: &Self, shared: LeaderEpoch) -> Option<Offset> {
        let later = self.0.iter().chain(&other.0).filter(|(epoch, _)| *epoch > shared);
        later.filter(|one| self.0.contains(one) != other.0.contains(one)).map(|(_, hole)| *hole).min()
    }

    /// Returns the encoding for the store and for Fetch.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        encode_epochs(&self.0.to_vec(), &mut out);
        out.into()
    }

    /// Reads the result of [`encode`](Self::encode). `None` if it is cut off.
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        decode_epochs(&mut bytes).map(|all| Self(all.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_the_first_offset_when_the_list_is_full() {
        let mut holes = Holes::default();
        (1..300).for_each(|epoch| holes.add(epoch, 10 * Offset::from(epoch)));
        assert_eq!((holes.0.len(), holes.epoch()), (MAX_HOLES, 299));
        assert_eq!(holes.first_difference(&Holes::default(), 0), Some(10));
        assert_eq!(Holes::decode(&holes.encode()[..20]), None);
        assert_eq!(Holes::decode(&holes.encode()), Some(holes));
    }
}
