//! Golden scripts in `tests/golden/state`: commands go in, records and responses come out.
//!
//! `P` is a partition of the only topic. A batch is `FIRST-LAST/STATE/DELIVERY_COUNT`. Commands:
//!
//! - `config [updates=] [cold=] [prune=]`: must be first.
//! - `init P [epoch=] [start=]`, `read P [leader=]`, `summary P`, `delete P`
//! - `write P [epoch=] [leader=] [start=] [finished=] BATCH...`
//! - `log="EPOCH/START ..."` gives a read or a write the epochs of the leader's log.
//! - `partitions COUNT [unseen]`: changes the topic; 0 deletes it. `unseen` hides it from this leader.
//! - `elect P`: begins the next leader epoch.
//! - `tick MS`: lets time pass. `deadline` prints the next timer.
//! - `restart`: another coordinator loads the log.
//! - `refuse`: the log refuses the next records.

use std::{error::Error, path::Path, str::FromStr};

use goldenscript::{Command as Line, Context};
use ottla_codec::persisted::metadata::PartitionChangeRecord;

use super::*;
use crate::{StateSummary, StoredState};

type Outcome<T> = Result<T, Box<dyn Error>>;

test_each_file::test_each_path! { in "./crates/coordinator/share-state/tests/golden/state" => golden }

fn golden(path: &Path) {
    goldenscript::run(&mut Harness::new(StateConfig::default()), path).expect("the script runs as it says");
}

impl goldenscript::Runner for Harness {
    type Command = Line;

    fn run(&mut self, line: &Line, _: &Context) -> Outcome<String> {
        let words = words(line);
        let first = || words.first().copied().unwrap_or_default();
        match line.name.as_str() {
            "config" => {
                *self = Self::new(StateConfig {
                    updates_per_snapshot: named(line, "updates", 500)?,
                    cold_snapshot_interval_ms: named(line, "cold", 300_000)?,
                    prune_interval_ms: named(line, "prune", 300_000)?,
                });
            }
            "partitions" if words.contains(&"unseen") => self.core.image = image(first().parse()?),
            "partitions" => {
                let command = Command::on_change(&self.core.image, &image(first().parse()?));
                self.submit(command.ok_or("nothing has changed")?);
            }
            "elect" => {
                let command =
                    Command::on_change(&self.core.image, &elect(&self.core.image, first().parse()?));
                self.submit(command.ok_or("the coordinator misses the election")?);
            }
            "tick" => self.tick(first().parse()?),
            "deadline" => {
                return Ok(self.core.deadline().map_or("no timer".into(), |at| format!("at {}", at.0)));
            }
            "restart" => self.restart(),
            "refuse" => self.refusal = Some(ErrorCode::COORDINATOR_NOT_AVAILABLE),
            _ => self.submit(request(line, key(first().parse()?))?),
        }
        Ok(self.events.drain(..).map(|event| show(&event) + "\n").collect())
    }
}

fn elect(before: &Image, partition: i32) -> Arc<Image> {
    let change = PartitionChangeRecord::default().with_topic_id(TOPIC.0).with_partition_id(partition);
    let mut image = before.clone();
    image.apply(&MetadataEntry::Record(MetadataRecord::PartitionChange(change.with_leader(1)), 0));
    Arc::new(image)
}

fn words(line: &Line) -> Vec<&str> {
    let mut args = line.consume_args();
    std::iter::from_fn(|| args.next_pos()).collect()
}

fn named<T: FromStr<Err: Error + 'static>>(line: &Line, name: &str, default: T) -> Outcome<T> {
    match line.consume_args().take_key(name) {
        Some(value) => Ok(value.parse()?),
        None => Ok(default),
    }
}

fn request(line: &Line, key: ShareKey) -> Outcome<Command> {
    let state_epoch = named(line, "epoch", 0)?;
    let leader_epoch = named(line, "leader", 0)?;
    let start = named(line, "start", -1)?;
    let finished = named(line, "finished", -1)?;
    let epochs = named(line, "log", String::new())?;
    let history =
        LeaderEpochHistory::from_epochs(&epochs.split_whitespace().map(epoch).collect::<Outcome<Vec<_>>>()?);
    Ok(match line.name.as_str() {
        "init" => Command::Initialize(Initialize { key, state_epoch, start }),
        "read" => Command::Read(Read { key, leader_epoch, history }),
        "summary" => Command::Summarize(Summarize { key }),
        "delete" => Command::Delete(Delete { key }),
        "write" => {
            let batches = words(line).into_iter().skip(1).map(batch).collect::<Outcome<_>>()?;
            let write = StateWrite { state_epoch, leader_epoch, start, finished, batches, history };
            Command::Write(Write { key, write })
        }
        other => return Err(format!("unknown command {other}").into()),
    })
}

fn epoch(text: &str) -> Outcome<(i32, Offset)> {
    let (epoch, start) = text.split_once('/').ok_or("an epoch needs its start")?;
    Ok((epoch.parse()?, start.parse()?))
}

fn batch(text: &str) -> Outcome<StateBatch> {
    let parts: Vec<&str> = text.split(['-', '/']).collect();
    let [first, last, state, count] = parts[..] else { return Err(format!("{text} is no batch").into()) };
    Ok(StateBatch {
        offsets: first.parse()?..last.parse::<Offset>()? + 1,
        state: RecordState::from_id(state.parse()?).ok_or("unknown state")?,
        delivery_count: count.parse()?,
    })
}

fn show(event: &Event) -> String {
    match event {
        Event::Logged(
            offset,
            Record::Snapshot(key, Snapshot { state_epoch, created, written, content, .. }),
        ) => {
            let head = format!("epoch={state_epoch} created={} written={}", created.0, written.0);
            format!("{offset}: snapshot {} {head} {}", key.partition.partition, show_update(content))
        }
        Event::Logged(offset, Record::Update(key, update)) => {
            format!("{offset}: update {} {}", key.partition.partition, show_update(update))
        }
        Event::Logged(offset, Record::Tombstone(key)) => {
            format!("{offset}: tombstone {}", key.partition.partition)
        }
        Event::Pruned(before) => format!("pruned before {before}"),
        Event::Answered(Response::Done(Ok(()))) => "done".into(),
        Event::Answered(Response::State(Ok(StoredState { state_epoch, start, batches }))) => {
            format!("state epoch={state_epoch} start={start} {}", show_batches(batches))
        }
        Event::Answered(Response::Summary(Ok(StateSummary {
            state_epoch,
            leader_epoch,
            start,
            finished,
        }))) => {
            format!("summary epoch={state_epoch} leader={leader_epoch} start={start} finished={finished}")
        }
        Event::Answered(
            Response::Done(Err(error)) | Response::State(Err(error)) | Response::Summary(Err(error)),
        ) => {
            format!("{}: {}", error.code.name(), error.message.as_deref().unwrap_or("-"))
        }
    }
}

fn show_update(update: &Update) -> String {
    let Update { snapshot_epoch, leader_epoch, start, finished, batches, .. } = update;
    let batches = show_batches(batches);
    format!("number={snapshot_epoch} leader={leader_epoch} start={start} finished={finished} {batches}")
}

fn show_batches(batches: &[StateBatch]) -> String {
    let show = |it: &StateBatch| {
        format!("{}-{}/{}/{}", it.offsets.start, it.offsets.end - 1, it.state as i8, it.delivery_count)
    };
    format!("[{}]", batches.iter().map(show).collect::<Vec<_>>().join(" "))
}
