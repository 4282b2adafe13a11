//! `ottla cluster resend-dead-letters`: resends the dead letters of a share group (docs/queues.md).

use std::cell::OnceCell;

use anyhow::Result;
use indicatif::{ProgressBar, ProgressFinish};
use ottla_client::{
    Client,
    dead_letters::{DeadLetterCounts, DeadLetterFilter, DeadLetters, ReadContext, ResendOutcome, Selection},
};
use ottla_records::DEFAULT_RECORD_LIMIT;
use ottla_types::SystemClock;
use serde_json::{Value, json};

use super::{FAILED, INTERRUPTED, Output, count, signals::Signals};
use crate::{commands::prompt::ask, console};

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Id of the share group
    group: String,
    /// Partitions and offsets of the dead letters, such as 0:5,0:10-19,2:100-,3
    #[arg(long, value_name = "SELECTION")]
    only: Option<Selection>,
    /// Topic with the dead letters, if it is not the one in the group's configuration
    #[arg(long, value_name = "TOPIC")]
    from: Option<String>,
    /// Includes dead letters that were already resent or discarded
    #[arg(long)]
    again: bool,
    /// For dead letters without a copy of their record, reads the record at the original offset. If the topic
    /// was recreated or has lost records, this can send the wrong records
    #[arg(long)]
    trust_offsets: bool,
    /// Sends nothing, and no longer counts the dead letters as waiting
    #[arg(long)]
    discard: bool,
    /// Counts the dead letters, and changes nothing
    #[arg(long)]
    dry_run: bool,
    /// Skips the confirmation prompt
    #[arg(long, short)]
    yes: bool,
}

/// Counts the dead letters, asks for confirmation, and then resends or discards them. Returns the exit code.
pub(super) async fn run(client: &Client, args: &Args, output: &mut Output) -> Result<u8> {
    // Before the first change, Ctrl-C simply ends the process.
    let signals = OnceCell::new();
    let should_stop = || signals.get().is_some_and(Signals::has_arrived);
    let context = ReadContext {
        client,
        fetcher: client,
        record_limit: DEFAULT_RECORD_LIMIT,
        should_stop: &should_stop,
    };
    let only = args.only.clone().unwrap_or_default();
    let filter = DeadLetterFilter {
        group: args.group.clone(),
        topic: args.from.clone(),
        only,
        include_handled: args.again,
        trusts_offsets: args.trust_offsets,
        ends: None,
    };
    let mut letters = DeadLetters::open(context, filter).await?;
    // Only the counts are needed, so the read has no byte limit and the callback does nothing.
    let counts = letters.count(usize::MAX, &mut |_, _, _| {}).await?;
    let total = counts.total();
    describe(&counts, args, letters.topic(), output);
    if args.dry_run || (total == 0 && counts.is_complete) {
        // Skip past any other records in the topic, because the cluster status would still count their
        // offsets as waiting.
        if !args.dry_run {
            letters.discard().await?;
        }
        output.print_json(|| json!({ "applied": !args.dry_run, "found_count": total, "sent_count": 0 }));
        return Ok(0);
    }
    if args.discard {
        ask("Discard them?", args.yes)?;
        letters.discard().await?;
        let text = format!("Discarded {}. --again can still send them.", count(total, "dead letter"));
        let object =
            json!({ "applied": true, "found_count": total, "sent_count": 0, "discarded_count": total });
        return output.finish(text, object);
    }
    ask("Every group that reads these topics will get the records again. Send them?", args.yes)?;
    let _ = signals.set(Signals::catch()?);
    let bar = ProgressBar::new(total as u64).with_finish(ProgressFinish::AndClear);
    let mut progress = move |so_far: &ResendOutcome| bar.set_position((so_far.sent + so_far.skipped) as u64);
    let outcome = letters.send(&SystemClock::new(), &mut progress).await;
    drop(progress);
    report(&outcome, total, args.again, output);
    Ok(match outcome.rest {
        None if outcome.skipped == 0 && outcome.error.is_none() => 0,
        Some(_) if should_stop() => INTERRUPTED,
        _ => FAILED,
    })
}

fn describe(counts: &DeadLetterCounts, args: &Args, topic: &str, output: &mut Output) {
    let letters = count(counts.total(), if args.again { "dead letter" } else { "waiting dead letter" });
    output.line_now(format_args!("Found {letters} of group {} in {topic}.", args.group));
    for (topic, letters) in &counts.by_topic {
        output.line_now(format_args!("  {letters} for {topic}"));
    }
    if counts.not_resendable > 0 {
        output.line_now(format_args!(
            "  {} too large, or for topics that the group does not read",
            counts.not_resendable
        ));
    }
    if !counts.is_complete {
        output.line_now(format_args!("An open transaction in {topic} hides further records."));
    }
}

fn report(outcome: &ResendOutcome, total: usize, again: bool, output: &mut Output) {
    output.line_now(format_args!("Sent {} again.", count(outcome.sent, "record")));
    let obstacles =
        outcome.skipped_by_reason.iter().map(|(why, letters)| format!("cannot send {letters}: {why}"));
    let errors: Vec<_> = obstacles.chain(outcome.error.iter().map(ToString::to_string)).collect();
    for error in &errors {
        console::error(&format!("error: {error}\n"));
    }
    if outcome.may_repeat {
        console::error("The last records may still count as waiting. Another run then sends them twice.\n");
    }
    if again && let Some(rest) = &outcome.rest {
        console::error(&format!("The run has ended early. Continue with: --again --only {rest}\n"));
    } else if outcome.rest.is_some() {
        console::error("More dead letters are waiting. Run the command again to continue.\n");
    } else if outcome.skipped > 0 {
        console::error("These dead letters remain unsent. If the cause cannot be fixed, add --discard.\n");
    }
    output.print_json(|| {
        json!({
            "applied": true, "found_count": total, "sent_count": outcome.sent, "skipped_count": outcome.skipped,
            "complete": outcome.rest.is_none() && outcome.error.is_none(),
            "remaining": outcome.rest.as_ref().map(ToString::to_string), "errors": Value::from(errors),
        })
    });
}
