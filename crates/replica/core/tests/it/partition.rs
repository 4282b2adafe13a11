//! Golden scripts for one replica. The partition is on node 1 and receives events.

use std::{error::Error, fmt::Write as _, path::Path};

use goldenscript::{Command, Context, Runner};
use ottla_replica_core::{
    Admitted, BrokerRegistration, Brokers, Effects, Event, FollowerFetch, IsrProposal, IsrResponse,
    LeaderTerm, Partition, PartitionSettings, Role,
};
use ottla_storage_core::{
    BatchInfo, EpochEnd, LeaderEpochs, Origin, ProducerTable, TransactionEnd, TransactionOutcome,
};
use ottla_types::{ErrorCode, Millis};
use test_each_file::test_each_path;

test_each_path! { in "crates/replica/core/tests/golden/partition" => run }

fn run(path: &Path) {
    let rules = PartitionSettings {
        min_insync_replicas: 1,
        replica_lag_time_max_ms: 1000,
        ..PartitionSettings::default()
    };
    let partition = Partition::new(1, rules, (0, 0), 0, LeaderEpochs::default(), ProducerTable::default());
    goldenscript::run(
        &mut Node { partition, now: Millis(0), asked: None, brokers: Brokers::default(), rules },
        path,
    )
    .expect("golden script");
}

struct Node {
    partition: Partition,
    now: Millis,
    /// The latest proposal.
    asked: Option<IsrProposal>,
    brokers: Brokers,
    rules: PartitionSettings,
}

fn list(text: &str) -> Result<Vec<i32>, Box<dyn Error>> {
    Ok(text.split('/').filter(|part| !part.is_empty()).map(str::parse).collect::<Result<_, _>>()?)
}

impl Node {
    fn on(&mut self, event: Event) -> String {
        let mut effects = Effects::default();
        self.partition.on(self.now, event, &mut effects);
        self.show(&effects)
    }

    fn show(&mut self, effects: &Effects) -> String {
        if effects.propose_isr.is_some() {
            self.asked.clone_from(&effects.propose_isr);
        }
        show(effects)
    }

    /// Appends a batch of `count` records that the leader wrote in `epoch`.
    fn replicate(&mut self, count: i64, epoch: i32) -> String {
        let base_offset = self.partition.log_end();
        let batch_info =
            BatchInfo { base_offset, last_offset: base_offset + count - 1, ..self.batch_info(count) };
        let mut effects = Effects::default();
        self.partition.on_replicated(self.now, &batch_info, epoch, None, &mut effects);
        self.show(&effects)
    }

    /// Returns the rules, after setting `min.insync.replicas` if it is given.
    fn rules(&mut self, min_isr: Option<&str>) -> Result<PartitionSettings, Box<dyn Error>> {
        if let Some(min_isr) = min_isr {
            self.rules.min_insync_replicas = min_isr.parse()?;
        }
        Ok(self.rules)
    }

    fn batch_info(&self, count: i64) -> BatchInfo {
        BatchInfo {
            producer_id: -1,
            epoch: -1,
            first_sequence: -1,
            last_sequence: -1,
            base_offset: 0,
            last_offset: count - 1,
            max_timestamp: self.now,
            transactional: false,
            control: false,
        }
    }

    fn append(&mut self, mut batch_info: BatchInfo, all: bool) -> String {
        match self.partition.admit(&batch_info, Origin::ClientFromZero, all) {
            Ok(Admitted::Append { base_offset, leader_epoch }) => {
                batch_info.base_offset += base_offset;
                batch_info.last_offset += base_offset;
                let mut effects = Effects::default();
                let times = (self.now, self.now);
                self.partition.on_appended(times, &batch_info, Origin::ClientFromZero, None, &mut effects);
                format!("at {base_offset} epoch {leader_epoch}{}", show(&effects))
            }
            Ok(duplicate) => format!("{duplicate:?}"),
            Err(refusal) => format!("{} {refusal}", refusal.code()),
        }
    }
}

fn show(effects: &Effects) -> String {
    let mut out = String::new();
    let Effects {
        truncate_to,
        truncate_fully_at: reset_to,
        start_from,
        assign_epoch,
        advance_log_start,
        store_loss,
        propose_isr,
        view_changed: moved,
        keeps_files: _,
        rewrite_epoch_from: _,
        resigned,
    } = effects;
    if let Some(to) = truncate_to {
        out += &format!(" truncate={to}");
    }
    if let Some(at) = reset_to {
        out += &format!(" start_over={at}");
    }
    if let Some(head) = start_from {
        out += &format!(" start_from={}", head.local_start);
    }
    if let Some((epoch, start)) = assign_epoch {
        out += &format!(" epoch={epoch}@{start}");
    }
    if let Some(to) = advance_log_start {
        out += &format!(" start={to}");
    }
    if let Some(asked) = propose_isr {
        out += &format!(" propose isr={:?} partition_epoch={}", asked.isr, asked.partition_epoch);
    }
    if *store_loss {
        out += " store_loss";
    }
    if *moved {
        out += " moved";
    }
    if *resigned {
        out += " resigned";
    }
    out
}

impl Runner for Node {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let mut args = command.consume_args();
        let mut out = String::new();
        match command.name.as_str() {
            "lead" => {
                let term = LeaderTerm {
                    leader_epoch: args.take_key("epoch").ok_or("epoch")?.parse()?,
                    partition_epoch: args.take_key("partition_epoch").map_or(Ok(0), str::parse)?,
                    replicas: list(args.take_key("replicas").ok_or("replicas")?)?,
                    isr: list(args.take_key("isr").ok_or("isr")?)?,
                    awaits_sync: args.take_key("awaits_sync").is_some(),
                    awaits_scrub: args.take_key("awaits_scrub").is_some(),
                    catching_up_replicas: args.take_key("newcomers").map_or(Ok(Vec::new()), list)?,
                    ineligible: args.take_key("withdrawn").map_or(Ok(Vec::new()), list)?,
                    recovering: args.take_key("recovering").map_or(Ok(false), str::parse)?,
                    brokers: self.brokers.clone(),
                    settings: self.rules(args.take_key("min_isr"))?,
                };
                out = self.on(Event::Lead(term));
            }
            "follow" => {
                let leader = args.next_pos().ok_or("leader")?.parse()?;
                out = self.on(Event::Follow {
                    leader,
                    leader_epoch: args.take_key("epoch").ok_or("epoch")?.parse()?,
                });
            }
            "scrubbed" => {
                let leader_epoch = args.take_key("epoch").ok_or("epoch")?.parse()?;
                out = self.on(Event::Scrubbed { leader_epoch });
            }
            "rules" => {
                let rules = self.rules(args.take_key("min_isr"))?;
                out = self.on(Event::SettingsChanged(rules));
            }
            "append" => {
                let count = args.next_pos().map_or(Ok(1), |arg| arg.parse())?;
                let mut batch_info = self.batch_info(count);
                // With producer=ID and sequence=FIRST, the producer is idempotent.
                if let Some(id) = args.take_key("producer") {
                    batch_info.producer_id = id.parse()?;
                    batch_info.epoch = 0;
                    batch_info.first_sequence = args.take_key("sequence").ok_or("sequence")?.parse()?;
                    batch_info.last_sequence = batch_info.first_sequence + i32::try_from(count)? - 1;
                }
                batch_info.transactional = args.take_key("txn").map_or(Ok(false), str::parse)?;
                out = self.append(batch_info, args.take_key("all").map_or(Ok(false), str::parse)?);
            }
            "end" => {
                let base_offset = self.partition.log_end();
                let batch_info = BatchInfo {
                    producer_id: args.next_pos().ok_or("producer")?.parse()?,
                    epoch: args.take_key("epoch").map_or(Ok(0), str::parse)?,
                    base_offset,
                    last_offset: base_offset,
                    transactional: true,
                    control: true,
                    ..self.batch_info(1)
                };
                let end = TransactionEnd { marker: TransactionOutcome::Abort, coordinator_epoch: 0 };
                let transaction_version = args.take_key("version").map_or(Ok(0), str::parse)?;
                let origin = Origin::Marker { coordinator_epoch: 0, transaction_version };
                let mut effects = Effects::default();
                self.partition.on_appended(
                    (self.now, self.now),
                    &batch_info,
                    origin,
                    Some(end),
                    &mut effects,
                );
                out = show(&effects);
            }
            "verify" => {
                let producer = args.next_pos().ok_or("producer")?.parse()?;
                let number = self.partition.begin_verification(producer, 0);
                out = number.map_or("not needed".to_owned(), |number| format!("number {number}"));
            }
            "confirmed" => {
                let producer = args.next_pos().ok_or("producer")?.parse()?;
                let number = args.next_pos().ok_or("number")?.parse()?;
                out = self.partition.verification_result(producer, 0, number, ErrorCode::NONE).to_string();
            }
            "finish" => {
                let producer = args.next_pos().ok_or("producer")?.parse()?;
                let number = args.next_pos().ok_or("number")?.parse()?;
                if let Some(verifications) = self.partition.verifications_mut() {
                    verifications.finish(producer, 0, number);
                }
            }
            "epoch_if_no_appends" => {
                let epoch = self.partition.epoch_if_no_appends(args.next_pos().ok_or("producer")?.parse()?);
                out = epoch.map_or("no".to_owned(), |epoch| format!("in epoch {epoch}"));
            }
            "fetched" => {
                let broker = args.next_pos().ok_or("broker")?.parse()?;
                let offset = args.next_pos().ok_or("offset")?.parse()?;
                let broker_epoch = args.take_key("epoch").map_or(Ok(-1), str::parse)?;
                if let Err(code) = self.partition.check_follower(broker, broker_epoch, true) {
                    out = format!("{code} ");
                }
                out += &self.on(Event::FollowerFetched(FollowerFetch {
                    broker,
                    broker_epoch,
                    offset,
                    log_start: args.take_key("log_start").map_or(Ok(0), str::parse)?,
                }));
            }
            // Arguments are id@epoch; fenced brokers have the suffix `-fenced`.
            "brokers" => {
                let mut registered = Vec::new();
                while let Some(arg) = args.next_pos() {
                    let active = !arg.ends_with("-fenced");
                    let (id, epoch) = arg.trim_end_matches("-fenced").split_once('@').ok_or("id@epoch")?;
                    registered.push((id.parse()?, BrokerRegistration { epoch: epoch.parse()?, active }));
                }
                self.brokers = Brokers::new(registered);
                out = self.on(Event::Brokers(self.brokers.clone()));
            }
            "replicate" => {
                let count = args.next_pos().map_or(Ok(1), |arg| arg.parse())?;
                out = self.replicate(count, args.take_key("epoch").ok_or("epoch")?.parse()?);
            }
            "out_of_range" => {
                let leader_start = args.next_pos().ok_or("start")?.parse()?;
                let leader_end = args.next_pos().ok_or("end")?.parse()?;
                out = self.on(Event::OutOfRange { leader_start, leader_end });
            }
            "started_over" => {
                out = self.on(Event::TruncatedFully { at: args.next_pos().ok_or("offset")?.parse()? })
            }
            "isr" => {
                let answer = match args.next_pos().ok_or("isr or refused")? {
                    "refused" => IsrResponse::Refused,
                    isr => IsrResponse::Decided {
                        leader_epoch: args.take_key("leader_epoch").map_or(Ok(0), str::parse)?,
                        isr: list(isr)?,
                        partition_epoch: args
                            .take_key("partition_epoch")
                            .ok_or("partition_epoch")?
                            .parse()?,
                    },
                };
                let proposal = self.asked.clone().ok_or("nothing was asked")?;
                out = self.on(Event::IsrAnswered { proposal, answer });
            }
            "leader_progress" => {
                let high_watermark = args.next_pos().ok_or("high watermark")?.parse()?;
                let log_start = args.next_pos().map_or(Ok(0), |arg| arg.parse())?;
                out = self.on(Event::LeaderProgress { high_watermark, log_start });
            }
            "diverged" => {
                let epoch = args.next_pos().ok_or("epoch")?.parse()?;
                let end_offset = args.next_pos().ok_or("end offset")?.parse()?;
                out = self.on(Event::Diverged(EpochEnd { epoch, end_offset }));
            }
            "truncated" => {
                let end = args.next_pos().ok_or("offset")?.parse()?;
                out = self.on(Event::Truncated { end, producers: Box::default() });
            }
            "log_start" => {
                out = self.on(Event::LogStartMoved { to: args.next_pos().ok_or("offset")?.parse()? })
            }
            // The driver moves the log start if the deletion is permitted.
            "delete_records" => {
                let before = args.next_pos().ok_or("offset")?.parse()?;
                out = match self.partition.start_after_deletion(before) {
                    Ok(to) => format!("before {to}{}", self.on(Event::LogStartMoved { to })),
                    Err(code) => code.to_string(),
                };
            }
            "low_watermark" => out = self.partition.low_watermark().to_string(),
            "at" => {
                self.now = Millis(args.next_pos().ok_or("time")?.parse()?);
                let mut effects = Effects::default();
                self.partition.on_deadline(self.now, &mut effects);
                out = self.show(&effects);
            }
            "show" => {
                let p = &self.partition;
                match p.role() {
                    Role::Leader(epoch) => {
                        write!(out, "leader epoch={epoch} isr={:?} alone={}", p.isr(), p.needs_local_sync())?
                    }
                    Role::Follower { leader, leader_epoch } => {
                        write!(out, "follower of {leader} epoch={leader_epoch}")?
                    }
                }
                let start = p.log_start();
                let end = p.log_end();
                write!(out, " log={start}..{end} hw={} lso={}", p.high_watermark(), p.last_stable_offset())?;
                write!(out, " epochs={:?} deadline={:?}", p.epochs().entries(), p.deadline().map(|at| at.0))?;
            }
            other => return Err(format!("unknown command {other}").into()),
        }
        args.reject_next()?;
        Ok(out.trim().to_owned())
    }
}
