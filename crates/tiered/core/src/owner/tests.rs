//! Tests of the rules for the owner of a bucket.

use ottla_types::Millis;

use super::*;

fn identity(number: u128) -> ClusterIdentity {
    ClusterIdentity { cluster_id: "one".to_owned(), incarnation: TopicId(Uuid::from_u128(number)) }
}

/// Returns the generations from 1 on, each with its incarnation and its parent.
fn claims(all: &[(u128, Option<Generation>)]) -> Claims {
    let all = all.iter().map(|&(number, parent)| Some(Claim { identity: identity(number), parent }));
    Claims((1..).zip(all).collect())
}

fn admitted(history: &History) -> Vec<Generation> {
    (1..=3).filter(|generation| history.admits(Some(*generation))).collect()
}

fn heartbeat(process: u64, sequence: u64) -> Option<Heartbeat> {
    Some(Heartbeat { process, sequence, interval_ms: 1000 })
}

#[test]
fn parses_only_its_own_names() {
    for object in [OwnerObject::Claim(12), OwnerObject::Heartbeat(3, 0), OwnerObject::Configs(1, 5)] {
        assert_eq!(OwnerObject::parse("a-", &object.name("a-")), Some(object));
    }
    for other in ["claim-01", "claim-1-2", "claim", "heartbeat-1", "deeper/ottla-owner/claim-1"] {
        assert_eq!(OwnerObject::parse("", &format!("ottla-owner/{other}")), None, "{other}");
    }
}

#[test]
fn keeps_format_of_claim() {
    let json =
        br#"{"format":1,"formatCopy":1,"clusterId":"one","incarnation":"AAAAAAAAAAAAAAAAAAAABw","parent":2}"#;
    let claim = Claim { identity: identity(7), parent: Some(2) };
    assert_eq!(claim.encode()[..], json[..]);
    assert_eq!(Claim::decode(&[b"{", &json[27..]].concat()).as_ref(), Some(&claim), "without a number");
    assert_eq!(Claim::decode(json), Some(claim));
    assert_eq!(Claim::decode(&json[..30]), None);
}

#[test]
fn fences_old_owner_even_when_new_claim_is_corrupt() {
    let mut claims = claims(&[(7, None), (8, Some(1))]);
    assert_eq!(claims.generation_of(&identity(8)), Ok(2));
    assert!(claims.generation_of(&identity(7)).is_err());
    claims.0.insert(2, None);
    assert!(claims.generation_of(&identity(7)).is_err());
    assert_eq!(claims.continued_by(&identity(8)), Some(2));
}

#[test]
fn leaves_out_other_branch_when_old_owner_claims_again() {
    assert_eq!(claims(&[(7, None), (8, Some(1))]).continued_by(&identity(7)), Some(1));
    let claims = claims(&[(7, None), (8, Some(1)), (7, Some(1))]);
    assert_eq!(admitted(&claims.history_of(None)), [1, 3]);
    let other = claims.history_of(Some(identity(8).incarnation));
    assert_eq!(admitted(&other), [1, 2]);
    assert_eq!(other.incarnations(), [8, 7].map(|number| identity(number).incarnation));
    assert!(other.admits(None));
}

#[test]
fn hides_nothing_when_claim_of_ancestor_is_lost() {
    let mut claims = claims(&[(7, None), (8, Some(1)), (9, Some(2))]);
    claims.0.remove(&2);
    assert_eq!(admitted(&claims.history_of(None)), [1, 2, 3]);
}

#[test]
fn gives_restore_test_a_valid_cluster_id() {
    let id = restore_test_id(Uuid::from_u128(u128::MAX));
    assert!(is_restore_test(&id) && id.parse::<TopicId>().is_ok());
}

#[test]
fn rules_out_clone_when_previous_process_is_silent() {
    let mut watch = CloneWatch::new(2, heartbeat(1, 5), Millis(0));
    watch.record_read(heartbeat(1, 5), Millis(3999));
    assert_eq!(watch.clones(), CloneStatus::Unknown);
    watch.record_read(heartbeat(2, 1), Millis(4000));
    assert_eq!(watch.clones(), CloneStatus::Absent);
}

#[test]
fn blames_later_process_when_two_write_one_heartbeat() {
    let mut first = CloneWatch::new(1, None, Millis(0));
    let mut second = CloneWatch::new(2, heartbeat(1, 5), Millis(0));
    first.record_read(heartbeat(2, 1), Millis(500));
    second.record_read(heartbeat(1, 6), Millis(1000));
    first.record_read(heartbeat(1, 6), Millis(8499));
    assert_eq!([first.clones(), second.clones()], [CloneStatus::Other, CloneStatus::This]);
    first.record_read(heartbeat(1, 7), Millis(8500));
    assert_eq!(first.clones(), CloneStatus::Absent);
}
