//! Golden scripts for the remote segments of one partition, and the decisions of its leader.

use std::{error::Error, ops::Range, path::Path};

use goldenscript::{Command, Context, Runner};
use ottla_storage_core::{
    LeaderEpochs, Lineage,
    retention::{RetentionLimits, RetentionSegment},
};
use ottla_tiered_core::{
    Catalog, CopyLag, LocalLog, RemoteSegment, SegmentId, SegmentRange, SegmentRecord, SegmentState,
    SegmentStateChange,
    sweep::{DeletionMarkers, GracePeriod},
};
use ottla_types::{LeaderEpoch, Millis, Offset, TopicId, TopicPartitionId};
use test_each_file::test_each_path;
use uuid::Uuid;

test_each_path! { in "crates/tiered/core/tests/golden/segments" => run }

fn run(path: &Path) {
    goldenscript::run(&mut Script::default(), path).expect("golden script");
}

type Outcome<T> = Result<T, Box<dyn Error>>;

pub(crate) const PARTITION: TopicPartitionId =
    TopicPartitionId { topic: TopicId(Uuid::from_u128(7)), partition: 0 };

/// Returns a segment of ten bytes, whose records and upload have the time 0.
pub(crate) fn segment(id: u128, offsets: Range<Offset>, epochs: &[(LeaderEpoch, Offset)]) -> RemoteSegment {
    RemoteSegment {
        id: SegmentId(Uuid::from_u128(id)),
        topic: "orders".into(),
        partition: PARTITION,
        offsets,
        max_timestamp: 0,
        size: 10,
        epochs: epochs.to_vec(),
        has_no_aborts: true,
        custom: None,
        broker: 1,
        started: Millis(0),
    }
}

pub(crate) fn change(id: u128, state: SegmentState) -> SegmentRecord {
    let id = SegmentId(Uuid::from_u128(id));
    let topic = "orders".into();
    SegmentRecord::Changed(SegmentStateChange {
        id,
        topic,
        partition: PARTITION,
        state,
        custom: None,
        broker: 1,
        at: Millis(0),
    })
}

#[derive(Default)]
struct Script {
    catalog: Catalog,
    lineage: Lineage,
    local: Vec<RetentionSegment>,
    last_stable_offset: Offset,
}

impl Runner for Script {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Outcome<String> {
        let mut args = command.consume_args();
        let words: Vec<&str> = std::iter::from_fn(|| args.next_pos()).collect();
        let mut number = |key: &str, default: i64| -> Outcome<i64> {
            Ok(args.take_key(key).map_or(Ok(default), str::parse::<i64>)?)
        };
        let is_change = self.change(&command.name, &words, &mut number)?;
        let out = if is_change { String::new() } else { self.ask(&command.name, &words, &mut number)? };
        args.reject_next()?;
        Ok(out)
    }
}

impl Script {
    /// Runs a command that changes the catalog or the log. Returns false if the command is a query.
    fn change(
        &mut self,
        name: &str,
        words: &[&str],
        number: &mut impl FnMut(&str, i64) -> Outcome<i64>,
    ) -> Outcome<bool> {
        match (name, words) {
            // start|copy <id> <offsets> <epoch>@<offset>... [size=10] [newest=0] [at=0]
            ("start" | "copy", [id, offsets, epochs @ ..]) => {
                self.catalog.apply(SegmentRecord::Added(RemoteSegment {
                    size: u32::try_from(number("size", 10)?)?,
                    max_timestamp: number("newest", 0)?,
                    started: Millis(number("at", 0)?),
                    ..segment(id.parse()?, parse_range(offsets)?, &parse_epochs(epochs)?)
                }));
                if name == "copy" {
                    self.catalog.apply(change(id.parse()?, SegmentState::CopyFinished));
                }
            }
            ("finish", [id]) => self.catalog.apply(change(id.parse()?, SegmentState::CopyFinished)),
            ("delete", [id]) => self.catalog.apply(change(id.parse()?, SegmentState::DeleteStarted)),
            ("deleted", [id]) => self.catalog.apply(change(id.parse()?, SegmentState::DeleteFinished)),
            ("forget", []) => self.catalog.forget(PARTITION),
            ("reset", []) => *self = Self::default(),
            // log <offsets> <epoch>@<offset>... [local=<offset>] [stable=<offset>]
            ("log", [offsets, epochs @ ..]) => {
                let Range { start: log_start, end: log_end } = parse_range(offsets)?;
                let epochs = LeaderEpochs::new(parse_epochs(epochs)?);
                let local_start = number("local", log_start)?;
                self.lineage = Lineage { epochs, log_start, local_start, log_end };
                self.last_stable_offset = number("stable", log_end)?;
            }
            // local <base>/<size>/<newest>...
            ("local", segments) => {
                self.local = segments.iter().map(|text| parse_local(text)).collect::<Outcome<_>>()?;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Runs a query.
    fn ask(
        &self,
        name: &str,
        words: &[&str],
        number: &mut impl FnMut(&str, i64) -> Outcome<i64>,
    ) -> Outcome<String> {
        let segments = self.catalog.segments_of(PARTITION);
        let lineage = &self.lineage;
        let log = LocalLog { lineage, segments: &self.local, last_stable_offset: self.last_stable_offset };
        Ok(match (name, words) {
            ("list", []) => join(segments.all().map(|(segment, state)| show(&segment, state))),
            ("partitions", []) => format!("partitions: {}", self.catalog.partitions().count()),
            // Shows up to which offset each segment has the log's records.
            ("shared", []) => join(
                segments
                    .all()
                    .map(|(one, _)| format!("#{} until {}", one.id.0.as_u128(), one.shared_end(lineage))),
            ),
            ("find", [offset]) => join(segments.find(lineage, offset.parse()?).map(show_found)),
            ("find_in_epoch", [epoch, offset]) => {
                let found = segments.find_in_epoch(epoch.parse()?, offset.parse()?);
                join(found.map(|segment| format!("#{}", segment.id.0.as_u128())))
            }
            ("chain", [from]) => join(segments.chain(lineage, from.parse()?).map(show_found)),
            ("copied", []) => format!("copied up to {}", segments.copied_end(lineage)),
            // next [ms=-1] [bytes=-1] [now=0]
            ("next", []) => {
                let lag = CopyLag { ms: number("ms", -1)?, bytes: number("bytes", -1)? };
                let base = segments.next_copy(&log, lag, Millis(number("now", 0)?));
                base.map_or("no copy".to_owned(), |base| format!("copies the segment at {base}"))
            }
            // retain [ms=-1] [bytes=-1] [now=0]
            ("retain", []) => {
                let limits = RetentionLimits { ms: number("ms", -1)?, bytes: number("bytes", -1)? };
                format!("log starts at {}", segments.retained_start(&log, limits, Millis(number("now", 0)?)))
            }
            // obsolete <leader epoch> [abandoned=0]
            ("obsolete", [epoch]) => {
                let mut obsolete =
                    segments.obsolete(lineage, epoch.parse()?, Millis(number("abandoned", 0)?));
                let due = DeletionMarkers::default().due(segments, GracePeriod { ms: 0, store_now: None });
                obsolete.extend(due.into_iter().map(|segment| (segment, SegmentState::DeleteStarted)));
                join(obsolete.iter().map(|(segment, state)| show(segment, *state)))
            }
            _ => return Err(format!("unknown command {name} {words:?}").into()),
        })
    }
}

fn parse_range(text: &str) -> Outcome<Range<Offset>> {
    let (start, end) = text.split_once("..").ok_or("a range")?;
    Ok(start.parse()?..end.parse()?)
}

fn parse_epochs(words: &[&str]) -> Outcome<Vec<(LeaderEpoch, Offset)>> {
    let mut epochs = Vec::new();
    for word in words {
        let (epoch, start) = word.split_once('@').ok_or("an epoch")?;
        epochs.push((epoch.parse()?, start.parse()?));
    }
    Ok(epochs)
}

fn parse_local(text: &str) -> Outcome<RetentionSegment> {
    let numbers: Vec<i64> = text.split('/').map(str::parse).collect::<Result<_, _>>()?;
    let &[base, size, newest] = &numbers[..] else { return Err("a segment".into()) };
    Ok(RetentionSegment { base, size: u64::try_from(size)?, newest: Millis(newest) })
}

fn show(segment: &RemoteSegment, state: SegmentState) -> String {
    format!("#{} {:?} {state:?}", segment.id.0.as_u128(), segment.offsets)
}

fn show_found(found: SegmentRange) -> String {
    format!("#{} {:?}", found.segment.id.0.as_u128(), found.offsets)
}

fn join(items: impl IntoIterator<Item = String>) -> String {
    let items: Vec<String> = items.into_iter().collect();
    if items.is_empty() { "none".to_owned() } else { items.join(", ") }
}
