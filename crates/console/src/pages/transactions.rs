//! Open transactions, and hanging ones: those that no coordinator will end (KIP-664).

use futures::future::join_all;
use maud::{Html, html};
use ottla_client::{AbortTransactionSpec, Client, OpenTransaction, is_overdue, text, transaction_partitions};
use ottla_codec::messages::{
    ListTransactionsRequest, list_transactions_response::TransactionState as Listing,
};
use ottla_report::section;
use ottla_types::TopicPartition;

use crate::{
    change::Change,
    cluster::{self, BrokerResponses},
    html::{self, ROWS, Tone, duration},
    request::{PageError, Reply, Request, Result},
};

/// Milliseconds without a write after which a transaction is suspected of hanging. `kafka-transactions` has
/// the same default.
const HANGING_MS: i64 = 15 * 60_000;

const NO_ANSWER: &str = "A coordinator does not answer, so the transaction may not be hanging. Retry later.";

/// Requests the transactions that have not ended yet from all coordinators.
async fn list_open(client: &Client) -> Result<BrokerResponses<Vec<Listing>>> {
    let states = ["Ongoing", "PrepareCommit", "PrepareAbort", "PrepareEpochFence"];
    let request = |_| ListTransactionsRequest::default().with_state_filters(states.map(text).into());
    cluster::query_all_brokers(client, request, |answer| {
        (answer.error_code == 0).then_some(answer.transaction_states)
    })
    .await
}

/// Returns the old open transactions of a partition whose coordinators do not know them.
async fn hanging(request: &Request, at: &TopicPartition) -> Result<Vec<OpenTransaction>> {
    let client = request.client();
    let producers = client.producers(std::slice::from_ref(at), None).await?.into_iter().flat_map(|it| it.1);
    let old = producers.filter(|it| is_overdue(it, request.now(), HANGING_MS));
    let mut old = old.map(|it| (at.clone(), it)).collect();
    // ACLs may hide a transactional id from the user or from the node, so the check runs as both.
    drop_known_to_coordinators(client, &mut old).await?;
    // An error of the node's client is not shown, because it may name an id that the user may not see.
    drop_known_to_coordinators(&request.client_of_node(), &mut old)
        .await
        .map_err(|_| PageError::busy(NO_ANSWER))?;
    Ok(old)
}

/// Removes the producers whose coordinators know their transactions in a partition.
async fn drop_known_to_coordinators(client: &Client, old: &mut Vec<OpenTransaction>) -> Result<()> {
    if old.is_empty() {
        return Ok(());
    }
    let listed = list_open(client).await?;
    // A coordinator that is down may be about to commit the transaction.
    if listed.missing().next().is_some() {
        return Err(PageError::busy(NO_ANSWER));
    }
    Ok(client.retain_hanging(old, listed.all().flatten().collect()).await?)
}

pub(crate) async fn list(request: &Request) -> Result<Reply> {
    let client = request.client();
    let listed = list_open(client).await?;
    let reports = cluster::reports(client, section::OPEN_TRANSACTIONS, None).await?;
    let mut ids: Vec<&str> =
        listed.all().flatten().map(|listing| listing.transactional_id.as_str()).collect();
    ids.sort_unstable();
    let (page_range, pages) = html::paginate(request, ids.len());
    let states = join_all(ids[page_range].iter().map(|id| client.transaction(id))).await;
    let rows = html! {
        @for (_, state) in states.iter().flatten() {
            @let id = state.transactional_id.as_str();
            tr {
                td.name { (id) }
                td { (html::badge(Tone::Plain, &state.transaction_state)) }
                td.n { (duration(request.now() - state.transaction_start_time_ms)) }
                td.n { (duration(state.transaction_timeout_ms.into())) }
                td.wide { (html::list(transaction_partitions(state))) }
                td { @if request.may_change() { a href=(html::url("/transactions/abort", &[("id", id)])) aria-label={ "Abort " (id) } { "Abort" } } }
            }
        }
    };
    let open_transactions = reports
        .all()
        .flat_map(|it| &it.open_transactions)
        .map(|(topic, index)| TopicPartition::new(topic.as_str(), *index));
    let live = html! {
        (listed.warning())
        (all_hanging(request, open_transactions.collect()).await)
        @if ids.is_empty() { (html::empty("The coordinators know no open transaction.")) }
        @else { (html::table("Open transactions", &["Transactional id", "State", "#Open for", "#Timeout", "Partitions", "_Action"], &rows)) (pages) }
    };
    Reply::page("Transactions", html! { h1 { "Transactions" } (html::live(&live)) })
}

/// Returns a warning for each hanging transaction in these partitions.
async fn all_hanging(request: &Request, open_transactions: Vec<TopicPartition>) -> Html {
    // A single request narrows the search to the few partitions that have an old open transaction.
    let producers = if open_transactions.is_empty() {
        Ok(Vec::new())
    } else {
        request.client().producers(&open_transactions, None).await
    };
    let is_old = |it| is_overdue(it, request.now(), HANGING_MS);
    let mut hanging_transactions = Vec::new();
    for (at, _) in producers.iter().flatten().filter(|(_, all)| all.iter().any(is_old)).take(ROWS) {
        hanging_transactions.extend(hanging(request, at).await.into_iter().flatten());
    }
    html! {
        @if let Err(error) = &producers { p.hint { "The search for hanging transactions has failed. " (PageError::from(error.clone()).text) } }
        @for (at, producer) in hanging_transactions {
            @let index = at.partition.to_string();
            @let start = producer.current_txn_start_offset;
            (html::alert(Tone::Bad, html! {
                strong { "A transaction hangs in " (at) "." } " Consumers with read_committed wait at "
                a href=(html::record_url(&at.topic, at.partition, start)) { "offset " (start) } ". "
                @if request.may_change() {
                    a href=(html::url("/transactions/abort", &[("topic", &at.topic), ("partition", &index), ("offset", &start.to_string())])) { "Abort it" }
                }
            }))
        }
    }
}

/// Aborts a transaction. With a transactional `id`, it fences the producer through the coordinator. Otherwise
/// it aborts the hanging transaction that begins at the given offset of one partition.
pub(crate) async fn abort(request: &Request) -> Result<Reply> {
    let client = request.client();
    let back = "/transactions".to_owned();
    let change = Change { action: "Abort transaction", back, ..Change::default() };
    if let Some(id) = request.param("id") {
        let change = Change {
            title: format!("Abort the transaction of {id}"),
            fields: html! { p { "Consumers with read_committed will skip its records. The producer is fenced, and must start again." } },
            command: request
                .command("kafka-transactions", &["forceTerminateTransaction", "--transactionalId", id]),
            confirm: Some(id.into()),
            success_message: format!("Aborted the transaction of {id}."),
            ..change
        };
        return change.show_or_apply(request, async { Ok(client.fence(id).await?) }).await;
    }
    let at = TopicPartition::new(request.text("topic"), request.required("partition")?);
    let start = request.required::<i64>("offset")?;
    let [partition, offset] = ["partition", "offset"].map(|name| request.text(name));
    let arguments = ["abort", "--topic", &at.topic, "--partition", partition, "--start-offset", offset];
    let change = Change {
        title: format!("Abort the hanging transaction in {at}"),
        fields: html! { p { "Consumers with read_committed will skip its records from offset " (start) " on, and continue after them." } },
        command: request.command("kafka-transactions", &arguments),
        confirm: Some(at.to_string()),
        success_message: format!("Aborted the transaction at offset {start} of {at}."),
        ..change
    };
    let apply = async {
        let found =
            hanging(request, &at).await?.into_iter().find(|(_, it)| it.current_txn_start_offset == start);
        let (_, it) = found.ok_or_else(|| {
            PageError::missing("No transaction hangs at this offset. Look at the list again.")
        })?;
        let spec = AbortTransactionSpec {
            at: at.clone(),
            producer_id: it.producer_id.0,
            producer_epoch: it.producer_epoch as i16,
            coordinator_epoch: it.coordinator_epoch.max(0),
        };
        Ok(client.abort(&spec).await?)
    };
    change.show_or_apply(request, apply).await
}
