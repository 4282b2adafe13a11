//! Golden scripts for the deliveries of one share partition.
//!
//! The scripts are in `tests/golden/delivery/`. `UPDATE_GOLDENFILES=1` writes the actual output into them.
//! A range is `FIRST-LAST` or one offset. `0-9 x2` in the output is the second delivery of ten records.
//!
//! - `config [lock=MS] [limit=] [locks=] [renewal=] [letters=] [keys=] [count-open=] [max-lock=MS]
//!   [backoff=MS] [backoff-max=MS]`: changes settings. A maximum makes the backoff exponential.
//! - `append COUNT [times=] [aborted=true]`, `append-keys KEYS...`: appends batches. Each letter is the key
//!   of one record, and `_` is a record without one.
//! - `compact RANGE`: removes the batches that begin in the range. `trim OFFSET`: moves the log start.
//! - `store START [RANGE/STATE/COUNT...]`: sets the stored state, with Kafka's numbers for states.
//! - `load [reset=OFFSET]`: a new leader loads the stored state.
//! - `fetch MEMBER [max=] [exact=true] [size=] [batches=]`: `batches` stands for the limit in bytes.
//! - `ack MEMBER TYPE=RANGE...`: the types are `gap`, `accept`, `release`, `reject` and `renew`.
//! - `parse [renew=true] RANGE/TYPES...`: checks the batches of a request. Each digit is one type.
//! - `close MEMBER`: ends a session. `tick MS`: lets time pass. `random NUMBER`: fixes the random numbers.
//! - `archive [before=OFFSET]`: reports the pending dead letters as written.
//! - `slow`: writes no longer succeed at once. `on_write_finished`, `failed` and `timed-out` end the pending
//!   one. A write that has timed out is stored, but the leader does not know that.
//! - `show`: prints the numbers, the pending dead letters and the stored state.

use std::{error::Error, ops::Range, path::Path, str::FromStr, sync::Arc};

use goldenscript::{ArgumentConsumer, Command as Line, Context};
use ottla_share_core::{
    DeadLetterSettings, DeliverySettings, ReleaseDelay,
    delivery::{
        AcknowledgeType, Acknowledgement, AcquireMode, Acquisition, DeliveryStats, SharePartition, WireBatch,
    },
};
use ottla_share_state::{RecordState, StateBatch, StateWrite};
use ottla_state_machine::Ctx;
use ottla_types::{Millis, Offset};

use crate::fakes::{Log, Store};

type Result<T> = std::result::Result<T, Box<dyn Error>>;
type Args<'a> = ArgumentConsumer<'a>;

test_each_file::test_each_path! { in "./crates/share/core/tests/golden/delivery" => golden }

fn golden(path: &Path) {
    goldenscript::run(&mut Leader::default(), path).expect("the script runs as it says");
}

#[derive(Default)]
struct Leader {
    settings: DeliverySettings,
    log: Log,
    store: Store,
    core: Option<SharePartition>,
    now: i64,
    random: u64,
    is_slow: bool,
    writing: Option<StateWrite>,
}

impl goldenscript::Runner for Leader {
    type Command = Line;

    fn run(&mut self, line: &Line, _: &Context) -> Result<String> {
        let mut args = line.consume_args();
        let mut out = match line.name.as_str() {
            "fetch" => self.fetch(&mut args)?,
            "ack" => self.acknowledge(&mut args)?,
            "parse" => parse(&mut args)?,
            "tick" => self.tick(positional(&mut args)?)?,
            "close" => {
                let member: String = positional(&mut args)?;
                let held = self.with_core(|core, ctx| core.release_all(ctx, &member))?;
                format!("{member} closed, held records: {held}\n")
            }
            "archive" => {
                let end = named(&mut args, "before", Offset::MAX)?;
                let letters = self.core()?.dead_letters();
                format!("archived {}\n", self.core()?.archive(&letters, end))
            }
            "written" | "failed" | "timed-out" => {
                self.end_write(&line.name)?;
                format!("the write: {}\n", line.name)
            }
            "show" => self.show()?,
            name => self.prepare(name, &mut args).map(|()| String::new())?,
        };
        args.reject_next()?;
        out += &self.follow_up()?;
        Ok(out)
    }
}

impl Leader {
    fn core(&mut self) -> Result<&mut SharePartition> {
        Ok(self.core.as_mut().ok_or("`load` is missing")?)
    }

    fn with_core<T>(&mut self, work: impl FnOnce(&mut SharePartition, &mut Ctx<'_>) -> T) -> Result<T> {
        let now = Millis(self.now);
        let random = self.random;
        Ok(work(self.core()?, &mut Ctx { now, wall: now, earliest: now, rng: &mut || random }))
    }

    /// Runs a command without output.
    fn prepare(&mut self, name: &str, args: &mut Args<'_>) -> Result<()> {
        match name {
            "config" => self.configure(args)?,
            "append" => {
                let count: usize = positional(args)?;
                let is_aborted: bool = named(args, "aborted", false)?;
                (0..named(args, "times", 1_usize)?)
                    .for_each(|_| self.log.append(vec![None; count], is_aborted));
            }
            "append-keys" => {
                while let Some(keys) = args.next_pos() {
                    self.log
                        .append(keys.bytes().map(|key| (key != b'_').then_some(key.into())).collect(), false);
                }
            }
            "compact" => {
                let removed = range(&positional::<String>(args)?)?;
                self.log.batches.retain(|batch| !removed.contains(&batch.offsets.start));
            }
            "hide" => self.log.batches[positional::<usize>(args)?].is_aborted = true,
            "trim" => self.log.start = positional(args)?,
            "store" => {
                let start = positional(args)?;
                let batches =
                    std::iter::from_fn(|| args.next_pos()).map(state_batch).collect::<Result<Vec<_>>>()?;
                self.store = Store::default();
                self.store.merge(start, &batches);
            }
            "load" => {
                let reset = named(args, "reset", 0)?;
                let settings = Arc::new(self.settings.clone());
                self.core = Some(SharePartition::load(&self.store.read(), reset, 1, settings));
                self.writing = None;
            }
            "random" => self.random = positional(args)?,
            "slow" => self.is_slow = true,
            _ => return Err(format!("unknown command {name}").into()),
        }
        Ok(())
    }

    fn configure(&mut self, args: &mut Args<'_>) -> Result<()> {
        let it = &mut self.settings;
        it.lock_ms = named(args, "lock", it.lock_ms)?;
        it.delivery_limit = named(args, "limit", it.delivery_limit)?;
        it.max_locks = named(args, "locks", it.max_locks)?;
        it.allows_renewal = named(args, "renewal", it.allows_renewal)?;
        it.orders_keys = named(args, "keys", it.orders_keys)?;
        it.counts_open_records = named(args, "count-open", it.counts_open_records)?;
        it.max_lock_ms = named(args, "max-lock", it.max_lock_ms)?;
        let has_letters = named(args, "letters", it.dead_letters.is_some())?;
        it.dead_letters =
            has_letters.then(|| DeadLetterSettings { topic: "dlq.t".into(), copies_record: false });
        it.backoff = match (named(args, "backoff", -1)?, named(args, "backoff-max", -1)?) {
            (-1, _) => it.backoff,
            (0, _) => ReleaseDelay::Off,
            (ms, -1) => ReleaseDelay::Fixed(ms),
            (first_ms, max_ms) => ReleaseDelay::Exponential { first_ms, max_ms },
        };
        if let Some(core) = &mut self.core {
            core.configure(Arc::new(self.settings.clone()));
        }
        Ok(())
    }

    fn fetch(&mut self, args: &mut Args<'_>) -> Result<String> {
        let member: String = positional(args)?;
        let batches = AcquireMode::Batches { range_size: named(args, "size", 500)? };
        let mode = if named(args, "exact", false)? { AcquireMode::Records } else { batches };
        let mut fetch =
            Acquisition::new(member.as_str().into(), named(args, "max", 500)?, mode, Millis(self.now));
        let core = self.core.as_mut().ok_or("`load` is missing")?;
        let sent = self.log.serve(core, &mut fetch, named(args, "batches", usize::MAX)?);
        let acquired =
            list(fetch.finish().iter().map(|it| format!("{} x{}", text(&it.offsets), it.delivery_count)));
        if sent.is_empty() {
            return Ok(format!("{member} gets {acquired}\n"));
        }
        Ok(format!("{member} gets {acquired}; batches {}\n", list(sent.iter().map(text))))
    }

    fn acknowledge(&mut self, args: &mut Args<'_>) -> Result<String> {
        let member: String = positional(args)?;
        let mut all = Vec::new();
        while let Some((name, offsets)) = args.next_key() {
            let outcome = match name {
                "gap" => AcknowledgeType::Gap,
                "accept" => AcknowledgeType::Accept,
                "release" => AcknowledgeType::Release,
                "reject" => AcknowledgeType::Reject,
                "renew" => AcknowledgeType::Renew,
                _ => return Err(format!("unknown type {name}").into()),
            };
            all.push(Acknowledgement { offsets: range(offsets)?, outcome });
        }
        let answer = match self.with_core(|core, ctx| core.acknowledge(ctx, &member, &all))? {
            Ok(true) => "ok after the write".to_owned(),
            Ok(false) => "ok at once".to_owned(),
            Err(error) => format!("{}: {}", error.code.name(), error.message.unwrap_or_default()),
        };
        Ok(format!("{member} {}: {answer}\n", outcomes(&all)))
    }

    /// Lets time pass. Each deadline is served at its own time.
    fn tick(&mut self, ms: i64) -> Result<String> {
        let end = self.now + ms;
        let mut out = String::new();
        while let Some(at) = self.core()?.deadline().filter(|at| at.0 <= end) {
            self.now = at.0;
            let expired = self.with_core(|core, ctx| core.expire(ctx))?;
            if expired.records > 0 {
                out += &format!("at {}: {} locks end\n", at.0, expired.records);
            }
            for member in &expired.extended {
                out += &format!("at {}: the locks of {member} are extended\n", at.0);
            }
            out += &self.follow_up()?;
        }
        self.now = end;
        Ok(out + &format!("now {end}\n"))
    }

    /// Follows the log start, and starts the write that is due.
    fn follow_up(&mut self) -> Result<String> {
        let mut out = String::new();
        while let Some(core) = &mut self.core {
            core.follow_log_start(self.log.start);
            let Some(write) = core.take_write() else { break };
            out += &format!(
                "  write start={} finished={}{}\n",
                write.start,
                write.finished,
                states(&write.batches)
            );
            self.writing = Some(write);
            if !self.is_slow {
                self.end_write("written")?;
            }
        }
        Ok(out)
    }

    fn end_write(&mut self, how: &str) -> Result<()> {
        let write = self.writing.take().ok_or("no write is pending")?;
        if how != "failed" {
            self.store.write(&write);
        }
        self.core()?.on_write_finished(how == "written");
        Ok(())
    }

    fn show(&mut self) -> Result<String> {
        let core = self.core()?;
        let DeliveryStats { start, end, open, ranges, .. } = core.stats();
        let mut out =
            format!("start={start} end={end} open={open} ranges={ranges} idle={}\n", core.is_idle());
        for it in core.dead_letters() {
            out += &format!("dead letters {} x{} {:?}\n", text(&it.offsets), it.delivery_count, it.cause);
        }
        Ok(out + &format!("stored start={}{}\n", self.store.start, states(&self.store.read().batches)))
    }
}

fn parse(args: &mut Args<'_>) -> Result<String> {
    let may_renew = named(args, "renew", false)?;
    let mut batches = Vec::new();
    while let Some(batch) = args.next_pos() {
        let (offsets, types) = batch.split_once('/').ok_or("expected RANGE/TYPES")?;
        batches.push((range(offsets)?, types.bytes().map(|digit| (digit - b'0') as i8).collect::<Vec<_>>()));
    }
    let wire = batches.iter().map(|(offsets, types)| WireBatch {
        first: offsets.start,
        last: offsets.end - 1,
        types,
    });
    Ok(match Acknowledgement::parse(wire, may_renew) {
        Ok(all) => format!("{}\n", outcomes(&all)),
        Err(code) => format!("{}\n", code.name()),
    })
}

fn positional<T: FromStr<Err: Error + 'static>>(args: &mut Args<'_>) -> Result<T> {
    Ok(args.next_pos().ok_or("an argument is missing")?.parse()?)
}

fn named<T: FromStr<Err: Error + 'static>>(args: &mut Args<'_>, key: &str, default: T) -> Result<T> {
    Ok(args.take_key(key).map(str::parse::<T>).transpose()?.unwrap_or(default))
}

fn range(text: &str) -> Result<Range<Offset>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    Ok(first.parse::<Offset>()?..last.parse::<Offset>()? + 1)
}

fn state_batch(text: &str) -> Result<StateBatch> {
    let parts: Vec<&str> = text.split('/').collect();
    let [offsets, state, count] = parts[..] else { return Err("expected RANGE/STATE/COUNT".into()) };
    let state = RecordState::from_id(state.parse()?).ok_or("unknown state")?;
    Ok(StateBatch { offsets: range(offsets)?, state, delivery_count: count.parse()? })
}

fn text(offsets: &Range<Offset>) -> String {
    let first = offsets.start;
    let last = offsets.end - 1;
    if first == last { first.to_string() } else { format!("{first}-{last}") }
}

fn list(items: impl Iterator<Item = String>) -> String {
    items.reduce(|all, item| format!("{all}, {item}")).unwrap_or_else(|| "nothing".to_owned())
}

fn outcomes(all: &[Acknowledgement]) -> String {
    list(all.iter().map(|it| format!("{:?} {}", it.outcome, text(&it.offsets))))
}

fn states(batches: &[StateBatch]) -> String {
    let one = |it: &StateBatch| format!(" [{} {:?} x{}]", text(&it.offsets), it.state, it.delivery_count);
    batches.iter().map(one).collect()
}
