//! ListPartitionReassignments (46), version 0 (KIP-455), on a controller's listener.
//!
//! Any controller can list the ongoing reassignments, because it answers from its own metadata image.

use ottla_controller_core::list_reassignments;

use crate::prelude::*;

pub(crate) struct ListPartitionReassignments {
    pub(crate) image: Arc<ImageCell>,
}

impl Handler for ListPartitionReassignments {
    type Request = ListPartitionReassignmentsRequest;
    type Response = ListPartitionReassignmentsResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=0;

    fn authorize(&self, ctx: &RequestContext, request: &mut Self::Request) -> Authorization<Self::Response> {
        request.authorize(ctx)
    }

    fn handle(&self, _: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        Reply::Now(list_reassignments(&self.image.load(), &request))
    }
}

#[cfg(test)]
mod tests {
    use ottla_codec::api;

    use super::*;
    use crate::testing::{ask, body};

    #[tokio::test]
    async fn answers_on_every_controller() {
        let handler = ListPartitionReassignments { image: Arc::default() };
        let answer = ask(&handler, 0, ListPartitionReassignmentsRequest::default()).await;
        assert_eq!(body(api::LIST_PARTITION_REASSIGNMENTS, 0, answer), "000000000000000100");
    }
}
