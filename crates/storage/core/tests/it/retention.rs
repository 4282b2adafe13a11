//! Golden scripts and random logs for retention.

use std::{error::Error, path::Path};

use goldenscript::{Command, Context, Runner};
use ottla_storage_core::retention::{ExpiredSegments, RetentionLimits, RetentionLog, RetentionSegment};
use ottla_types::Millis;
use proptest::prelude::*;
use test_each_file::test_each_path;

test_each_path! { in "crates/storage/core/tests/golden/retention" => run }

fn run(path: &Path) {
    goldenscript::run(&mut Log::default(), path).expect("golden script");
}

#[derive(Clone, Debug, Default)]
struct Log {
    segments: Vec<RetentionSegment>,
    log_start: i64,
    log_end: i64,
    high_watermark: i64,
}

impl Log {
    fn stored(&self) -> RetentionLog<'_> {
        let Self { segments, log_start, log_end, high_watermark } = self;
        let log_start = *log_start;
        let log_end = *log_end;
        let high_watermark = *high_watermark;
        RetentionLog { segments, log_start, log_end, high_watermark }
    }

    fn expired(&self, limits: RetentionLimits, now: i64) -> Option<ExpiredSegments> {
        self.stored().expired(limits, Millis(now))
    }

    /// Deletes segments as a broker does.
    fn delete(&mut self, expired: ExpiredSegments) {
        if expired.roll {
            self.segments.push(RetentionSegment { base: self.log_end, size: 0, newest: Millis(0) });
        }
        self.log_start = expired.log_start;
        let below = self.segments.partition_point(|segment| segment.base <= self.log_start) - 1;
        self.segments.drain(..below);
    }
}

impl Runner for Log {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let mut args = command.consume_args();
        let out = match command.name.as_str() {
            // log <base>/<size>/<newest>... end=<offset> [start=<offset>] [hw=<offset>]
            "log" => {
                self.log_end = args.take_key("end").ok_or("end")?.parse()?;
                self.high_watermark = args.take_key("hw").map_or(Ok(self.log_end), str::parse)?;
                self.segments.clear();
                while let Some(segment) = args.next_pos() {
                    let numbers: Vec<i64> = segment.split('/').map(str::parse).collect::<Result<_, _>>()?;
                    let &[base, size, newest] = &numbers[..] else { return Err("a segment".into()) };
                    let size = u64::try_from(size)?;
                    self.segments.push(RetentionSegment { base, size, newest: Millis(newest) });
                }
                let first = self.segments.first().ok_or("a segment")?.base;
                self.log_start = args.take_key("start").map_or(Ok(first), str::parse)?;
                String::new()
            }
            // expire [ms=-1] [bytes=-1] [now=0]
            // offload [ms=-1] [bytes=-1] [now=0] [copied=0]
            name @ ("expire" | "offload") => {
                let mut number = |key, default| args.take_key(key).map_or(Ok(default), str::parse);
                let limits = RetentionLimits { ms: number("ms", -1)?, bytes: number("bytes", -1)? };
                let now = number("now", 0)?;
                let expired = match name {
                    "offload" => self.stored().offloaded(limits, Millis(now), number("copied", 0)?),
                    _ => self.expired(limits, now),
                };
                match expired {
                    None => "all stay".to_owned(),
                    Some(ExpiredSegments { log_start, roll: false }) => format!("log starts at {log_start}"),
                    Some(ExpiredSegments { log_start, roll: true }) => {
                        format!("log starts at {log_start}, rolled")
                    }
                }
            }
            other => return Err(format!("unknown command {other}").into()),
        };
        args.reject_next()?;
        Ok(out)
    }
}

fn logs() -> impl Strategy<Value = Log> {
    let segments = prop::collection::vec((1..20i64, prop_oneof![Just(0), 0..30u64], 0..100i64), 1..8);
    (segments, any::<prop::sample::Index>(), any::<prop::sample::Index>()).prop_map(|(sizes, hw, start)| {
        let mut log = Log::default();
        for (offsets, size, newest) in sizes {
            log.segments.push(RetentionSegment { base: log.log_end, size, newest: Millis(newest) });
            log.log_end += offsets;
        }
        let below = |index: prop::sample::Index, end: i64| {
            i64::try_from(index.index(usize::try_from(end).expect("small") + 1)).expect("small")
        };
        log.high_watermark = below(hw, log.log_end);
        log.log_start = below(start, log.high_watermark);
        log
    })
}

proptest! {
    #[test]
    fn keeps_uncommitted_and_required_records(mut log in logs(), ms in -1..100i64, bytes in -1..150i64) {
        let before = log.clone();
        let limits = RetentionLimits { ms, bytes };
        if let Some(expired) = log.expired(limits, 100) {
            prop_assert!((before.log_start..=before.high_watermark).contains(&expired.log_start));
            log.delete(expired);
            prop_assert_eq!(log.expired(limits, 100), None, "one pass deletes all");
        }
        let size = |log: &Log| log.segments.iter().map(|segment| segment.size).sum::<u64>();
        if ms < 0 && bytes >= 0 {
            let readable = before.segments.partition_point(|segment| segment.base <= before.log_start) - 1;
            let wanted = bytes.unsigned_abs().min(before.segments[readable..].iter().map(|s| s.size).sum());
            prop_assert!(size(&log) >= wanted);
        }
        if ms >= 0 && bytes < 0 {
            let deleted = before.segments.iter().filter(|segment| segment.base < log.segments[0].base);
            let readable = |segment: &&RetentionSegment| segment.base >= before.log_start && segment.size > 0;
            prop_assert!(deleted.filter(readable).all(|segment| 100 - segment.newest.0 > ms));
        }
        if ms < 0 && bytes < 0 {
            prop_assert_eq!(log.log_start, before.log_start);
        }
    }
}
