//! Tests of placement: distinct replicas, spread over racks, leaders spread over brokers.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

fn broker(id: NodeId, rack: u8, fenced: bool) -> UsableBroker {
    UsableBroker { id, rack: (rack > 0).then(|| rack.to_string().into()), fenced }
}

fn no_rng() -> u64 {
    0
}

#[test]
fn spreads_replicas_over_racks_and_brokers() {
    let brokers: Vec<UsableBroker> =
        (0..9).map(|id| broker(id, u8::try_from(id / 3 + 1).expect("few"), false)).collect();
    let what = PlacementSpec { partitions: 3, replication_factor: 3 };
    let placed = place(&brokers, what, &mut no_rng).expect("room");
    assert_eq!(placed, [[0, 3, 6], [4, 7, 1], [8, 2, 5]]);
}

#[test]
fn places_follower_on_fenced_broker_when_rack_has_no_other() {
    let brokers = [broker(1, 1, true), broker(2, 2, false), broker(3, 2, false)];
    let what = PlacementSpec { partitions: 6, replication_factor: 2 };
    for replicas in place(&brokers, what, &mut no_rng).expect("room") {
        assert_ne!(replicas[0], 1, "{replicas:?}");
        assert_eq!(replicas[1], 1, "follower is not on the other rack: {replicas:?}");
    }
}

#[test]
fn refuses_placement_when_brokers_are_missing() {
    let why = |brokers: &[UsableBroker], replication_factor| {
        place(brokers, PlacementSpec { partitions: 1, replication_factor }, &mut no_rng).expect_err("refused")
    };
    assert_eq!(why(&[], 1), "All brokers are currently fenced.");
    assert_eq!(why(&[broker(1, 0, true)], 2), "All brokers are currently fenced.");
    assert_eq!(
        why(&[broker(1, 0, false)], -3),
        "Invalid replication factor -3: the replication factor must be positive."
    );
    assert!(
        why(&[broker(1, 0, false)], 2).starts_with("The target replication factor of 2 cannot be reached")
    );
}

proptest! {
    #[test]
    fn places_distinct_replicas_on_different_racks(
        shape in proptest::collection::vec((0u8..4, any::<bool>()), 1..9),
        partitions in 1i32..40, factor in 1i16..5, seed: u64,
    ) {
        let brokers: Vec<_> = (0..).zip(&shape).map(|(id, (rack, fenced))| broker(id, *rack, *fenced)).collect();
        let mut state = seed;
        let mut rng = || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            state >> 33
        };
        let active = brokers.iter().filter(|broker| !broker.fenced).count();
        let what = PlacementSpec { partitions, replication_factor: factor };
        let Ok(placed) = place(&brokers, what, &mut rng) else {
            prop_assert!(active == 0 || factor as usize > brokers.len());
            return Ok(());
        };
        prop_assert_eq!(placed.len(), partitions as usize);
        let racks: BTreeSet<_> = brokers.iter().map(|broker| broker.rack.clone()).collect();
        let mut leads = vec![0i32; brokers.len()];
        for replicas in &placed {
            prop_assert_eq!(replicas.len(), factor as usize);
            prop_assert_eq!(replicas.iter().collect::<BTreeSet<_>>().len(), replicas.len());
            prop_assert!(!brokers[replicas[0] as usize].fenced);
            let used: BTreeSet<_> = replicas.iter().map(|id| brokers[*id as usize].rack.clone()).collect();
            prop_assert_eq!(used.len(), racks.len().min(factor as usize), "replicas share a rack while another is unused");
            leads[replicas[0] as usize] += 1;
        }
        if racks.len() == 1 && active == brokers.len() {
            let least = leads.iter().min().expect("some");
            let most = leads.iter().max().expect("some");
            // After a shuffle a broker may get its next turn early.
            prop_assert!(most - least <= 1 + partitions / active as i32);
        }
    }
}
