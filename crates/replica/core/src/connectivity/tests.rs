//! Tests of a broker's session state and connectivity.

use super::*;

/// Broker 0, which follows all other brokers.
struct Scene {
    connectivity: Connectivity,
    now: Millis,
    offset: Offset,
    others: Vec<OtherBroker>,
    /// The controller's answer to heartbeats. `None` if there is no answer.
    grant: Option<SessionGrant>,
    silent: Vec<NodeId>,
    probes: usize,
}

const GRANT: SessionGrant =
    SessionGrant { timeout_ms: 9_000, metadata_offset: 5, is_unreachable: false, hand_over_offset: -1 };

impl Scene {
    fn new(brokers: NodeId) -> Self {
        let now = Millis(0);
        let settings = ConnectivitySettings { session_ms: 1_000, explicit_lag_ms: None, tick_ms: 500 };
        let other = |id| OtherBroker {
            id,
            epoch: 1,
            is_fenced: false,
            has_ended: false,
            last_fetch_response: Some(now),
        };
        let others = (1..brokers).map(other).collect();
        let connectivity = Connectivity::new(settings, now);
        let mut scene =
            Self { connectivity, now, offset: 5, others, grant: Some(GRANT), silent: vec![], probes: 0 };
        scene.run(1_000);
        scene
    }

    fn isolated(brokers: NodeId, silent: &[NodeId]) -> Self {
        Self { grant: None, silent: silent.to_vec(), ..Self::new(brokers) }
    }

    fn run(&mut self, ms: i64) -> &Connectivity {
        for _ in 0..ms / 500 {
            self.now = self.now.plus(500);
            if self.grant.is_some() {
                self.connectivity.renew(self.now, self.now, self.grant);
            }
            for other in self.others.iter_mut().filter(|other| !self.silent.contains(&other.id)) {
                other.last_fetch_response = other.last_fetch_response.and(Some(self.now));
            }
            for id in self.connectivity.tick(self.now, self.offset, &self.others) {
                self.probes += 1;
                if !self.silent.contains(&id) {
                    self.connectivity.on_probe_response(id);
                }
            }
        }
        &self.connectivity
    }

    fn has_session(&self) -> bool {
        self.connectivity.has_session(self.now, self.offset)
    }
}

#[test]
fn sends_no_probe_when_cluster_is_healthy() {
    let mut scene = Scene::new(3);
    scene.others[0].last_fetch_response = None;
    assert_eq!(scene.run(60_000).report(), ReachabilityReport::default());
    assert_eq!(scene.probes, 0);
}

#[test]
fn fences_itself_when_session_ends_in_isolation() {
    let mut scene = Scene::isolated(3, &[1, 2]);
    scene.others[0].last_fetch_response = None;
    assert_eq!(scene.run(8_500).self_fence_reason(), None);
    assert!(scene.has_session());
    assert_eq!(scene.run(500).self_fence_reason(), Some(SelfFenceReason::Minority { silent: 2, all: 3 }));
    assert!(!scene.has_session());
    scene.silent.clear();
    assert_eq!(scene.run(500).self_fence_reason(), None, "brokers that reach each other need no quorum");
}

#[test]
fn fences_itself_only_when_half_of_brokers_are_silent() {
    let is_self_fenced =
        |brokers, silent| Scene::isolated(brokers, silent).run(60_000).self_fence_reason().is_some();
    assert!(is_self_fenced(2, &[1]) && is_self_fenced(4, &[2, 3]) && is_self_fenced(5, &[2, 3, 4]));
    assert!(
        !is_self_fenced(1, &[])
            && !is_self_fenced(3, &[])
            && !is_self_fenced(3, &[2])
            && !is_self_fenced(5, &[3, 4])
    );
}

#[test]
fn goes_on_when_silent_voters_are_no_majority() {
    let is_self_fenced = |brokers, silent: &[NodeId], voters: &[NodeId]| {
        let mut scene = Scene::isolated(brokers, silent);
        scene.connectivity.set_voters(0, voters);
        scene.run(60_000).self_fence_reason().is_some()
    };
    assert!(!is_self_fenced(2, &[1], &[0, 1]));
    assert!(!is_self_fenced(4, &[2, 3], &[0, 1, 2, 3]));
    assert!(is_self_fenced(4, &[2, 3], &[0, 2, 3]));
    assert!(is_self_fenced(2, &[1], &[0, 1, 9]), "a voter without the broker role may be on the other side");
    assert!(is_self_fenced(2, &[1], &[1]));
}

#[test]
fn stays_self_fenced_when_only_a_fetch_is_answered() {
    let mut scene = Scene::isolated(3, &[1, 2]);
    scene.run(20_000);
    scene.others[0].last_fetch_response = Some(scene.now);
    assert!(scene.run(500).self_fence_reason().is_some());
}

#[test]
fn goes_on_when_it_is_the_last_survivor() {
    let mut scene = Scene::isolated(3, &[1, 2]);
    scene.others[0].is_fenced = true;
    scene.others[1].has_ended = true;
    assert_eq!(scene.run(60_000).self_fence_reason(), None);
}

#[test]
fn stays_self_fenced_when_fenced_until_image_is_current() {
    let mut scene = Scene::isolated(3, &[]);
    scene.run(9_000);
    scene.connectivity.record_fenced_by(2);
    scene.grant = Some(SessionGrant { metadata_offset: 8, ..GRANT });
    assert_eq!(scene.run(5_000).self_fence_reason(), Some(SelfFenceReason::Fenced(2)));
    assert!(!scene.has_session());
    scene.offset = 8;
    assert_eq!(scene.run(500).self_fence_reason(), None);
    assert!(scene.has_session());
    scene.grant = None;
    assert_eq!(scene.run(60_000).self_fence_reason(), None, "the old evidence is void");
}

#[test]
fn ends_only_its_jobs_when_process_was_paused() {
    let mut scene = Scene::isolated(3, &[1, 2]);
    scene.now = scene.now.plus(60_000);
    assert!(!scene.has_session());
    assert_eq!(scene.run(2_000).self_fence_reason(), None);
    assert_eq!(scene.connectivity.report(), ReachabilityReport::default());
}

#[test]
fn awaits_metadata_only_after_a_pause_and_not_for_long() {
    let awaits = |scene: &Scene| scene.connectivity.awaits_metadata(scene.now, scene.offset);
    let mut without_quorum = Scene::isolated(3, &[]);
    for _ in 0..40 {
        without_quorum.run(500);
        assert!(!awaits(&without_quorum));
    }

    let paused = |ms| {
        let scene = Scene::isolated(3, &[]);
        Scene { now: scene.now.plus(ms), ..scene }
    };
    assert!(!awaits(&paused(8_999)));
    let mut scene = paused(9_000);
    assert!(awaits(&scene));
    scene.run(4_500);
    assert!(!awaits(&scene), "the quorum is down, so this broker still leads");

    let mut scene = Scene { grant: Some(SessionGrant { metadata_offset: 8, ..GRANT }), ..paused(20_000) };
    scene.run(500);
    assert!(awaits(&scene));
    scene.offset = 8;
    assert!(!awaits(&scene));
}

#[test]
fn reports_successors_that_are_as_silent_as_the_leader() {
    for (silent, reported) in [(vec![1, 2], vec![1, 2]), (vec![1], vec![1])] {
        let mut scene = Scene { silent, ..Scene::new(3) };
        scene.others[1].last_fetch_response = None;
        assert!(scene.run(8_500).report().unreachable.is_empty());
        assert_eq!(Vec::from_iter(scene.run(500).report().unreachable), reported);
        scene.silent.clear();
        assert!(scene.run(1_000).report().unreachable.is_empty());
        scene.probes = 0;
        scene.run(60_000);
        assert_eq!(scene.probes, 0);
    }
}

#[test]
fn reports_former_leader_until_it_answers() {
    let mut scene = Scene { silent: vec![1], ..Scene::new(3) };
    assert!(scene.run(8_500).report().unreachable.is_empty());
    assert_eq!(scene.run(500).report().unreachable, [1].into());
    scene.others[0].last_fetch_response = None;
    assert_eq!(scene.run(600_000).report().unreachable, [1].into());
    scene.silent.clear();
    assert!(scene.run(500).report().unreachable.is_empty());
}

#[test]
fn reports_restarted_broker_only_when_link_was_cut() {
    for (silent_ms, reported) in [(10_000, 0), (18_000, 1)] {
        let mut scene = Scene { silent: vec![1], ..Scene::new(3) };
        scene.run(silent_ms);
        scene.others[0] = OtherBroker { is_fenced: true, last_fetch_response: None, ..scene.others[0] };
        scene.probes = 0;
        assert_eq!(scene.run(60_000).report().unreachable.len(), reported);
        assert_eq!(scene.probes, 0);
        scene.others[0] = OtherBroker { is_fenced: false, epoch: 2, ..scene.others[0] };
        assert_eq!(scene.run(500).report().unreachable.len(), reported);
        scene.silent.clear();
        assert!(scene.run(500).report().unreachable.is_empty());
    }
}

#[test]
fn reports_earlier_when_lag_limit_is_short() {
    let mut scene = Scene { silent: vec![1], ..Scene::new(3) };
    scene.connectivity.settings.explicit_lag_ms = Some(10_000);
    let report = ReachabilityReport { unreachable: [1].into(), keeps_followers: true, unreplicated: None };
    assert_eq!(scene.run(6_000).report(), report);
}

#[test]
fn fences_itself_until_it_has_the_metadata_of_its_hand_over() {
    let mut scene = Scene::new(3);
    scene.grant = Some(SessionGrant { metadata_offset: 9, hand_over_offset: 8, ..GRANT });
    scene.run(500);
    scene.grant = Some(SessionGrant { metadata_offset: 9, ..GRANT });
    assert_eq!(scene.run(8_000).self_fence_reason(), None);
    assert_eq!(scene.run(1_000).self_fence_reason(), Some(SelfFenceReason::Outdated));
    scene.offset = 8;
    assert_eq!(scene.run(500).self_fence_reason(), None);
}

#[test]
fn goes_on_when_its_metadata_only_lags() {
    let mut scene = Scene::new(3);
    scene.grant = Some(SessionGrant { metadata_offset: 8, ..GRANT });
    assert_eq!(scene.run(60_000).self_fence_reason(), None);
}

#[test]
fn sends_no_list_when_too_many_topics_are_unreplicated() {
    let topics = (0..200).map(|id| ottla_types::TopicId(uuid::Uuid::from_u128(id))).collect();
    let report = ReachabilityReport { unreplicated: Some(topics), ..ReachabilityReport::default() };
    assert_eq!(ReachabilityReport::decode(&report.encode()), Some(ReachabilityReport::default()));
}

#[test]
fn blames_no_leader_when_it_returns_from_isolation() {
    let mut scene = Scene::isolated(3, &[1, 2]);
    assert!(scene.run(60_000).report().unreachable.is_empty());
    scene.grant = Some(GRANT);
    assert!(scene.run(4_000).report().unreachable.is_empty());
}

#[test]
fn decodes_fields_and_rejects_truncated_bytes() {
    let unreplicated = Some([ottla_types::TopicId::METADATA].into());
    let report = ReachabilityReport { unreachable: [1, 7].into(), keeps_followers: true, unreplicated };
    let bytes = report.encode();
    assert_eq!(ReachabilityReport::decode(&bytes), Some(report));
    assert!((0..bytes.len()).all(|len| ReachabilityReport::decode(&bytes[..len]).is_none()));
    let bytes = GRANT.encode();
    assert_eq!(SessionGrant::decode(&bytes), Some(GRANT));
    assert!((0..bytes.len()).all(|len| SessionGrant::decode(&bytes[..len]).is_none()));
}

#[test]
fn is_left_out_only_when_clients_have_another_broker() {
    assert_eq!(
        [vec![], vec![1, 2], vec![2]].map(|unfenced| is_only_others_unfenced(1, unfenced)),
        [false, false, true]
    );
}

#[test]
fn renews_the_session_only_when_the_heartbeat_is_accepted() {
    let accepted = BrokerHeartbeatResponse::default().with_is_fenced(false);
    let fenced = accepted.clone().with_is_fenced(true);
    let stale = accepted.clone().with_error_code(ErrorCode::STALE_BROKER_EPOCH.0);
    let results = [accepted, fenced, stale].map(|answer| {
        let mut connectivity = Scene::new(3).connectivity;
        let late = Millis(60_000);
        connectivity.on_heartbeat_response(late, late, &answer);
        (connectivity.has_session(late, 5), connectivity.fence_evidence)
    });
    assert_eq!(results, [(true, None), (false, None), (false, Some(SelfFenceReason::Replaced))]);
}
