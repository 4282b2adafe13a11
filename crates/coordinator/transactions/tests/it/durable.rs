//! Runs the coordinator on a shard, as the broker does.

use std::sync::Arc;

use ottla_state_machine::{Ctx, DecisionOf, RequestToken, Shard};
use ottla_transactions::{
    AddPartitions, Command, EndTxn, InitProducerId, Producer, ProducerIds, Response, Transactions,
    TransactionsConfig,
};
use ottla_types::{Millis, TopicPartition};

fn with_ctx<R>(work: impl FnOnce(&mut Ctx<'_>) -> R) -> R {
    work(&mut Ctx { now: Millis(0), wall: Millis(0), earliest: Millis(0), rng: &mut || 0 })
}

/// Appends a decision's records to the log. They are not durable yet.
fn append(shard: &mut Shard<Transactions>, decision: DecisionOf<Transactions>) {
    with_ctx(|ctx| shard.on_appended(ctx, decision, Ok(())));
}

fn submit(shard: &mut Shard<Transactions>, command: Command) {
    let decision = with_ctx(|ctx| shard.decide(ctx, RequestToken(0), command)).expect("the shard leads");
    append(shard, decision);
}

#[test]
fn hands_out_markers_when_the_outcome_is_durable() {
    let ids = Arc::new(ProducerIds::default());
    ids.refill(0..9);
    let mut shard = Shard::new(0, 5_000);
    let core = Transactions::new(TransactionsConfig::default(), ids, 2);
    let (first, _) = with_ctx(|ctx| shard.lead(ctx, core)).expect("the shard was loading");
    append(&mut shard, first);

    let producer = Producer { transactional_id: "x".into(), producer_id: 0, producer_epoch: 0 };
    let partitions = vec![TopicPartition::new("t", 0)];
    submit(
        &mut shard,
        Command::InitProducerId(InitProducerId {
            transactional_id: "x".into(),
            timeout_ms: 1,
            expected: None,
        }),
    );
    submit(
        &mut shard,
        Command::AddPartitions(AddPartitions {
            producer: producer.clone(),
            partitions: partitions.clone(),
            client_version: 2,
            should_wait: true,
        }),
    );
    submit(&mut shard, Command::End(EndTxn { producer, commit: true, client_version: 2 }));

    shard.commit(2);
    assert_eq!(shard.poll_work(), None, "the outcome may still be lost");
    shard.commit(3);
    assert_eq!(shard.poll_work().map(|markers| markers.partitions), Some(partitions));
    assert_eq!(shard.poll_work(), None);
    let answers = std::iter::from_fn(|| shard.poll_response(Millis(0)));
    assert!(matches!(answers.last(), Some((_, Response::Producer(next))) if next.producer_epoch == 1));
}
