//! UpdateFeatures (57), versions 0–2 (KIP-584, KIP-778, KIP-853, KIP-1022).
//!
//! Upgrades or downgrades finalized features. Raft owns `kraft.version` while the controller owns all other
//! features, so a request takes up to three steps: the controller validates the whole request, raft upgrades
//! `kraft.version`, and the controller changes the other features.
//!
//! Versions: 1 adds `validate_only` and the kind of downgrade; 2 has no results per feature.

use ottla_controller_core::{FeatureUpdate, RequestSender, WithSender};
use ottla_membership::{controller::is_not_controller, quorum::submit};
use ottla_metadata::feature;
use ottla_raft::VoterChange;

use crate::{
    controller_request::{PendingChange, request_sender},
    prelude::*,
};

pub(crate) struct UpdateFeatures {
    quorum: Arc<dyn Quorum>,
}

impl UpdateFeatures {
    pub(crate) fn new(quorum: Arc<dyn Quorum>) -> Self {
        Self { quorum }
    }
}

impl Handler for UpdateFeatures {
    type Request = UpdateFeaturesRequest;
    type Response = UpdateFeaturesResponse;
    const VERSIONS: RangeInclusive<i16> = Self::Request::SUPPORTED;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        request.authorize(ctx)
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        let status = self.quorum.status();
        let current = status.borrow().kraft_version;
        let is_active = status.borrow().is_active;
        let target = kraft_version(&request).filter(|target| *target > current && is_active);
        let sender = request_sender(ctx);
        let change = match target {
            Some(target) => {
                let quorum = self.quorum.clone();
                let request = request.clone();
                PendingChange::new(async move { upgrade(&*quorum, sender, request, (current, target)).await })
            }
            None => {
                let update = FeatureUpdate { request: request.clone(), kraft_version: current };
                PendingChange::new(submit(&*self.quorum, WithSender { request: update, sender }))
            }
        };
        change.reply_to(request, ctx.api_version)
    }
}

impl ControllerRequest for UpdateFeaturesRequest {
    const SUPPORTED: RangeInclusive<i16> = 0..=2;

    fn refuse(&self, _: i16, error: &ApiError) -> UpdateFeaturesResponse {
        UpdateFeaturesResponse::default().with_error_code(error.code.0).with_error_message(message(error))
    }
}

/// Returns the requested level of `kraft.version`.
fn kraft_version(request: &UpdateFeaturesRequest) -> Option<i16> {
    let update = request.feature_updates.iter().find(|update| *update.feature == *feature::KRAFT_VERSION);
    update.map(|update| update.max_version_level)
}

/// Raises `kraft.version`, then changes the other features. Changes nothing if any part of the request is
/// invalid.
async fn upgrade(
    quorum: &dyn Quorum,
    sender: Arc<RequestSender>,
    request: UpdateFeaturesRequest,
    (current, target): (i16, i16),
) -> Result<UpdateFeaturesResponse, ApiError> {
    let validate_only = request.validate_only;
    let trial = request.clone().with_validate_only(true);
    let validated = submit(quorum, FeatureUpdate { request: trial, kraft_version: current }).await?;
    if validated.error_code != ErrorCode::NONE.0 {
        return Ok(validated);
    }
    let upgrade = VoterChange::Upgrade { version: target, validate_only };
    quorum.change_voters(upgrade).await.map_err(top_level_error)?;
    if validate_only {
        return Ok(validated);
    }
    submit(quorum, WithSender { request: FeatureUpdate { request, kraft_version: target }, sender }).await
}

/// Returns the top-level error of the response after raft has refused to upgrade `kraft.version`.
fn top_level_error(error: ApiError) -> ApiError {
    if is_not_controller(error.code.0) {
        return ErrorCode::NOT_CONTROLLER.into();
    }
    let why = error.message.as_deref().unwrap_or_default();
    let why = format!("The update failed for all features since the following feature had an error: {why}");
    ApiError::new(error.code, why)
}

#[cfg(test)]
mod tests {
    use ottla_codec::messages::update_features_request::FeatureUpdateKey;
    use ottla_controller_core::{Command, CommandResponse};

    use super::*;
    use crate::testing::{FakeQuorum, ask};

    fn request(level: i16) -> UpdateFeaturesRequest {
        let update = FeatureUpdateKey::default()
            .with_feature(feature::KRAFT_VERSION.into())
            .with_max_version_level(level)
            .with_upgrade_type(1);
        UpdateFeaturesRequest::default().with_feature_updates(vec![update])
    }

    fn node(answers: impl IntoIterator<Item = i16>) -> (UpdateFeatures, Arc<FakeQuorum>) {
        let quorum = FakeQuorum::new(true);
        let change = |code| {
            Ok(CommandResponse::UpdateFeatures(UpdateFeaturesResponse::default().with_error_code(code)))
        };
        quorum.answers.lock().extend(answers.into_iter().map(change));
        (UpdateFeatures::new(quorum.clone()), quorum)
    }

    /// Returns `validate_only` and the level of `kraft.version` of each command.
    fn asked(quorum: &FakeQuorum) -> Vec<(bool, i16)> {
        let parts = |command: &Command| match command {
            Command::UpdateFeatures(request, level) => (request.validate_only, *level),
            other => panic!("{other:?}"),
        };
        quorum.asked.lock().iter().map(parts).collect()
    }

    #[tokio::test]
    async fn raises_kraft_version_before_other_features() {
        let (node, quorum) = node([0, 0]);
        assert_eq!(ask(&node, 2, request(1)).await.error_code, 0);
        assert_eq!(asked(&quorum), [(true, 0), (false, 1)]);
        let done = VoterChange::Upgrade { version: 1, validate_only: false };
        assert_eq!(*quorum.changes.lock(), [done]);
    }

    #[tokio::test]
    async fn changes_nothing_when_only_validating() {
        let (node, quorum) = node([0]);
        assert_eq!(ask(&node, 2, request(1).with_validate_only(true)).await.error_code, 0);
        assert_eq!(asked(&quorum), [(true, 0)]);
        let tried = VoterChange::Upgrade { version: 1, validate_only: true };
        assert_eq!(*quorum.changes.lock(), [tried]);
    }

    #[tokio::test]
    async fn changes_nothing_when_one_feature_is_refused() {
        let (node, quorum) = node([95]);
        assert_eq!(ask(&node, 2, request(7)).await.error_code, 95);
        assert!(quorum.changes.lock().is_empty(), "raft was not asked");
        for (refusal, code) in [(95, 95), (6, ErrorCode::NOT_CONTROLLER.0)] {
            let (node, quorum) = self::node([0]);
            *quorum.refusal.lock() = Some(ApiError::new(ErrorCode(refusal), "why"));
            let change = ask(&node, 2, request(1)).await;
            assert_eq!(change.error_code, code);
            assert_eq!(asked(&quorum).len(), 1, "the controller did nothing");
        }
    }

    #[tokio::test]
    async fn skips_raft_when_kraft_version_stays() {
        let (node, quorum) = node([0]);
        quorum.status.send_modify(|status| status.kraft_version = 1);
        assert_eq!(ask(&node, 2, request(1)).await.error_code, 0);
        assert_eq!(asked(&quorum), [(false, 1)]);
        assert!(quorum.changes.lock().is_empty());
    }
}
