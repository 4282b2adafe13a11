//! ShareFetch (78), versions 1–2.
//!
//! Acquires records for a member of a share group, from all partitions of its session (KIP-932). The request
//! may also carry acknowledgements. They are persisted first, so that released records can be redelivered in
//! the same response. The leader does not check that the member belongs to the group.
//!
//! The response lists the partitions of the request, and any other partitions that have records or errors. It
//! contains only batches with acquired records. Epoch -1 closes the session and acquires nothing.
//!
//! Versions: 2 adds the acquire mode (KIP-1206), and renews locks (KIP-1222).

use std::collections::BTreeSet;

use ottla_net::{FramePart, blocking::block_in_place_if};
use ottla_share_core::{
    delivery::AcquireMode,
    sessions::{CLOSE, Member, OPEN, SessionFetch, SessionPartitions},
};
use ottla_share_manager::Fetch;
use tokio::time::{Instant, sleep};

use crate::{
    Charge,
    client::CloseCallbackKind,
    prelude::*,
    share::{ReadAccessCache, ShareReply, ShareServices, acknowledgements},
};

/// Maximum number of entries in a request that is served on a Tokio worker thread. The limit is high because
/// clients may send one entry for each acknowledged record.
const FEW_ENTRIES: u32 = 2048;

/// Serves ShareFetch.
pub(crate) struct ShareFetch {
    pub(crate) services: ShareServices,
    /// `fetch.max.bytes`.
    pub(crate) max_bytes: usize,
}

impl Handler for ShareFetch {
    type Request = ShareFetchRequest;
    type Response = ShareReply<true>;
    const VERSIONS: RangeInclusive<i16> = 1..=2;

    fn work(&self, request: RawRequest<'_>) -> WorkClass {
        request.work_by_entries(FEW_ENTRIES)
    }

    fn authorize(&self, _: &RequestContext, _: &mut Self::Request) -> Authorization<Self::Response> {
        Authorization::InHandler
    }

    fn handle(&self, ctx: &RequestContext, request: Self::Request) -> Reply<Self::Response> {
        match self.serve(ctx, &request) {
            Ok(reply) => reply,
            // Clients retry this error immediately, so the response is delayed to slow them down, as in
            // Kafka.
            Err(code @ ErrorCode::SHARE_SESSION_LIMIT_REACHED) => {
                let wait = millis(request.max_wait_ms);
                let response = async move {
                    sleep(wait).await;
                    ShareReply::refused(code)
                };
                Reply::later(response).holding(0).before_next_request()
            }
            Err(code) => Reply::Now(ShareReply::refused(code)),
        }
    }
}

impl ShareFetch {
    /// Updates the session and applies the acknowledgements. The reply waits until they are persisted, and
    /// then acquires records. An error applies to the whole request.
    fn serve(
        &self,
        ctx: &RequestContext,
        request: &ShareFetchRequest,
    ) -> Result<Reply<ShareReply<true>>, ErrorCode> {
        let services = self.services.clone();
        let member = services.member(ctx, request.group_id.as_ref(), request.member_id.as_ref())?;
        let mode = check(request)?;
        let acknowledgements = acknowledgements!(request);
        let selection =
            self.update_session(ctx, &member, request, &acknowledgements.keys().copied().collect())?;
        let retained_bytes =
            (selection.partitions.len() + acknowledgements.len()) * size_of::<[TopicPartitionId; 8]>();
        let mut reply = ShareReply::new(services.lock_ms(&member));
        let mut readable = ReadAccessCache::new(ctx, services.image.get());
        let has_acknowledgements = has_acknowledgements(request);
        // Every partition of the request gets an entry in the response, even without acknowledgements.
        let listed = acknowledgements.into_iter().filter(|(id, _)| {
            reply.partition(*id);
            has_acknowledgements
        });
        let applied = services.apply(&member, listed.collect(), &mut readable);
        if request.share_session_epoch == CLOSE {
            services.deliveries.close_session(&member);
        }
        let mut partitions = if request.is_renew_ack { Vec::new() } else { selection.partitions };
        block_in_place_if(partitions.len() > FEW_ENTRIES as usize, || {
            partitions.retain(|id| {
                readable.check(*id).map_err(|code| reply.partition(*id).delivered.error = code).is_ok()
            })
        });
        // As in Kafka, a request for no bytes acquires nothing.
        if request.max_bytes == 0 {
            partitions.clear();
        }
        let mut fetch = Fetch {
            member,
            request: selection.request,
            partitions,
            max_records: request.max_records.into(),
            mode,
            min_bytes: usize::try_from(request.min_bytes).unwrap_or(0),
            max_bytes: usize::try_from(request.max_bytes).unwrap_or(0),
            deadline: Instant::now() + millis(request.max_wait_ms),
        };
        reply.throttle_time_ms = self.apply_limits(ctx, &mut fetch);
        let listener = ctx.listener.clone();
        let charge = ctx.charge.clone();
        let response = async move {
            applied.add_to(&mut reply).await;
            let fetched = if fetch.partitions.is_empty() {
                Ok(Vec::new())
            } else {
                services.deliveries.fetch(&fetch).await
            };
            let fetched = match fetched {
                Ok(fetched) => fetched,
                Err(code) => return ShareReply::refused(code),
            };
            if let Some(charge) = charge {
                let bytes =
                    fetched.iter().flat_map(|(_, delivered)| &delivered.records).map(FramePart::len).sum();
                reply.throttle_time_ms = reply.throttle_time_ms.max(charge.add_sent(bytes));
            }
            fetched.into_iter().for_each(|(id, delivered)| reply.partition(id).delivered = delivered);
            reply.with_leaders(&services.image.get(), &listener)
        };
        Ok(Reply::later(response).holding(retained_bytes).before_next_request())
    }

    /// Updates the session, and ties it to the connection.
    fn update_session(
        &self,
        ctx: &RequestContext,
        member: &Member,
        request: &ShareFetchRequest,
        listed: &BTreeSet<TopicPartitionId>,
    ) -> Result<SessionPartitions, ErrorCode> {
        let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(|&partition| TopicPartitionId { topic: TopicId(topic.topic_id), partition })
        });
        let connection = ctx.connection;
        let epoch = request.share_session_epoch;
        let deliveries = self.services.deliveries.clone();
        let selection = deliveries.begin_fetch(
            member,
            SessionFetch { connection, epoch, listed, forgotten: &forgotten.collect() },
        )?;
        // A consumer may send nothing while it processes records. Its connection must not be closed as idle
        // during that time, because that would release the records.
        let max_lock_ms = deliveries.settings(&member.group).max_lock_ms;
        if max_lock_ms > 0 {
            ctx.client.keep_open_until(
                ctx.now.plus(i64::from(max_lock_ms) + i64::from(request.max_wait_ms.max(0))),
            );
        }
        if epoch == OPEN {
            ctx.client
                .at_close(CloseCallbackKind::ShareSessions, move || deliveries.close_connection(connection));
        }
        Ok(selection)
    }

    /// Applies the broker's size limit and the client's quota. A client that exceeds its quota acquires no
    /// records, because records have to be sent once they are acquired. Returns the throttle time in
    /// milliseconds.
    fn apply_limits(&self, ctx: &RequestContext, fetch: &mut Fetch) -> i32 {
        let by_quota = ctx.charge.as_ref().map_or(usize::MAX, Charge::fetch_max_bytes);
        fetch.max_bytes = fetch.max_bytes.min(self.max_bytes).min(by_quota);
        fetch.min_bytes = fetch.min_bytes.min(fetch.max_bytes);
        // Charging 0 bytes only checks the quota. The records are charged once they are acquired.
        let (throttle_time_ms, is_refused) =
            ctx.charge.as_ref().map_or((0, false), |charge| charge.add_fetch(0));
        if is_refused {
            fetch.partitions.clear();
        }
        throttle_time_ms
    }
}

/// Checks that the request's fields are consistent with each other, and returns the acquire mode.
fn check(request: &ShareFetchRequest) -> Result<AcquireMode, ErrorCode> {
    let limits = [request.max_wait_ms, request.min_bytes, request.max_bytes, request.max_records];
    let opens_with_acknowledgements = request.share_session_epoch == OPEN && has_acknowledgements(request);
    match request.share_acquire_mode {
        _ if opens_with_acknowledgements || (request.is_renew_ack && limits != [0; 4]) => {
            Err(ErrorCode::INVALID_REQUEST)
        }
        0 => Ok(AcquireMode::Batches { range_size: request.batch_size.into() }),
        1 => Ok(AcquireMode::Records),
        _ => Err(ErrorCode::INVALID_REQUEST),
    }
}

fn has_acknowledgements(request: &ShareFetchRequest) -> bool {
    request
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .any(|one| !one.acknowledgement_batches.is_empty())
}
