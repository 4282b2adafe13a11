//! Golden scripts for fetch sessions.

use std::{error::Error, fmt::Write as _, path::Path};

use goldenscript::{Command, Context, Runner};
use ottla_codec::{StrBytes, messages::TopicName};
use ottla_replica_manager::FetchIsolation;
use ottla_security_core::Principal;
use ottla_types::{Millis, Offset, TopicId};
use test_each_file::test_each_path;

use super::{request::PARTITION_BYTES, *};

test_each_path! { in "crates/router/tests/golden/fetch_session" => run }

fn run(path: &Path) {
    let mut client = Client {
        sessions: FetchSessions::new(
            SessionLimits { slots: 2, bytes: 1 << 20, full_check_interval_ms: 1_000 },
            1,
            Arc::default(),
        ),
        now: Millis(0),
        last: 0,
        high: HashMap::new(),
        generation: 0,
    };
    goldenscript::run(&mut client, path).expect("golden script");
}

/// Returns a request of an anonymous client that names topics by name.
pub(super) fn request(id: i32, epoch: i32, follower: bool, now: Millis) -> SessionRequest {
    let reader = if follower { FetchIsolation::Follower(1) } else { FetchIsolation::Uncommitted };
    SessionRequest {
        id,
        epoch,
        uses_ids: false,
        follower,
        owner: SessionOwner { principal: Principal::anonymous(), host: [127, 0, 0, 1].into() },
        client_id: String::new(),
        now,
        conditions: ReadConditions { generation: 0, acls: AuthorizerIdentity::default(), reader, fields: 0 },
    }
}

/// Sends requests and prints the responses. `last` is the newest session, written as `s`.
struct Client {
    sessions: FetchSessions,
    now: Millis,
    last: i32,
    /// High watermark by partition of topic `t`. The flag is true for an error.
    high: HashMap<i32, (Offset, bool)>,
    /// See `ReadConditions::generation`.
    generation: u64,
}

fn key(partition: i32, ids: bool) -> PartitionKey {
    PartitionKey {
        topic_id: if ids { TopicId::METADATA } else { TopicId::ZERO },
        topic: TopicName(StrBytes::from_static_str(if ids { "" } else { "t" })).into(),
        partition,
    }
}

impl Client {
    fn news(&self, wanted: &PartitionRequest) -> ReadSummary {
        let (high_watermark, error) = self.high.get(&wanted.key.partition).copied().unwrap_or((0, false));
        let bytes =
            if error { 0 } else { high_watermark.saturating_sub(wanted.fetch_offset).max(0) as usize };
        ReadSummary {
            bytes,
            high_watermark,
            log_start: 0,
            must_send: error,
            error,
            settled: !error && bytes == 0,
        }
    }

    /// Changes a partition, and reports that to all sessions.
    fn set(&mut self, partition: i32, high: (Offset, bool)) {
        self.high.insert(partition, high);
        self.report(partition);
    }

    fn report(&self, partition: i32) {
        for session in self.entries().iter().map(|entry| entry.lock()) {
            let session = session.as_ref().expect("the table has no ended session");
            [false, true].into_iter().for_each(|ids| session.report(&key(partition, ids)));
        }
    }

    fn entries(&self) -> Vec<Arc<SessionEntry>> {
        self.sessions.table.read().values().cloned().collect()
    }

    fn check_counts(&self) {
        let entries = self.entries();
        let sum = |of: fn(&session::Session) -> usize| -> usize {
            entries.iter().map(|entry| entry.lock().as_ref().map_or(0, of)).sum()
        };
        let partitions = sum(session::Session::size);
        let counts = (self.sessions.counts.sessions.get(), self.sessions.counts.partitions.get());
        assert_eq!(counts, (entries.len() as i64, partitions as i64));
        assert_eq!(self.sessions.bytes(), sum(session::Session::bytes));
        assert!(self.sessions.bytes() >= partitions * PARTITION_BYTES);
    }

    fn fetch(
        &mut self,
        request: &SessionRequest,
        wanted: Vec<PartitionRequest>,
        forgotten: &[PartitionKey],
        shows_reads: bool,
    ) -> String {
        let begun = self.sessions.begin(request, wanted, forgotten, &Image::default());
        self.check_counts();
        let (mode, wanted) = match begun {
            Ok(begun) => (begun.mode, begun.partitions),
            Err(code) => return code.to_string(),
        };
        let results: Vec<_> = wanted.iter().map(|one| (one.clone(), self.news(one))).collect();
        let (id, chosen) = match mode {
            Mode::Sessionless => (0, vec![true; results.len()]),
            Mode::Full => {
                let chosen = vec![true; results.len()];
                let news = results.iter().map(|(_, news)| *news);
                let id = self.sessions.create(request, &wanted, news, &Image::default());
                self.last = id;
                (id, chosen)
            }
            Mode::Incremental(session) => {
                let news = results.iter().map(|(wanted, news)| (&wanted.key, *news));
                match session.select(news) {
                    Ok(chosen) => (session.id(), chosen),
                    Err(code) => return code.to_string(),
                }
            }
        };
        let mut out = String::from(match id {
            0 => "no session",
            id if id == self.last => "session s",
            _ => "another session",
        });
        if request.follower || shows_reads {
            let read: Vec<_> = wanted.iter().map(|one| one.key.partition.to_string()).collect();
            write!(out, "; reads [{}]", read.join(" ")).expect("strings take everything");
        }
        for ((wanted, news), _) in results.iter().zip(chosen).filter(|(_, chosen)| *chosen) {
            let error = if news.error { " error" } else { "" };
            write!(out, "; {} hw={} bytes={}{error}", wanted.key.partition, news.high_watermark, news.bytes)
                .expect("strings take everything");
        }
        out
    }
}

impl Runner for Client {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let mut args = command.consume_args();
        let mut out = String::new();
        match command.name.as_str() {
            // fetch <session id> <epoch> [partition@offset ...] [forget=partition] [ids=true] [follower=true]
            // [reads=true]
            "fetch" => {
                let id = match args.next_pos().ok_or("session")? {
                    "s" => self.last,
                    id => id.parse()?,
                };
                let epoch = args.next_pos().ok_or("epoch")?.parse()?;
                let uses_ids = args.take_key("ids").map_or(Ok(false), str::parse)?;
                let follower = args.take_key("follower").map_or(Ok(false), str::parse)?;
                let shows_reads = args.take_key("reads").map_or(Ok(false), str::parse)?;
                let forget = args.take_key("forget").map(str::parse).transpose()?;
                let mut wanted = Vec::new();
                while let Some(one) = args.next_pos() {
                    let (partition, offset) = one.split_once('@').ok_or("partition@offset")?;
                    wanted.push(PartitionRequest {
                        key: key(partition.parse()?, uses_ids),
                        fetch_offset: offset.parse()?,
                        max_bytes: 100,
                        current_leader_epoch: -1,
                        last_fetched_epoch: -1,
                        log_start: -1,
                    });
                }
                let mut request = SessionRequest { uses_ids, ..request(id, epoch, follower, self.now) };
                request.conditions.generation = self.generation;
                let forgotten = forget.map(|partition| key(partition, uses_ids));
                out = self.fetch(&request, wanted, forgotten.as_slice(), shows_reads);
            }
            "log" => {
                let partition = args.next_pos().ok_or("partition")?.parse()?;
                let high_watermark = args.next_pos().ok_or("high watermark")?.parse()?;
                self.set(partition, (high_watermark, false));
            }
            "fail" => self.set(args.next_pos().ok_or("partition")?.parse()?, (-1, true)),
            // A replica reports a change that the response does not show.
            "change" => self.report(args.next_pos().ok_or("partition")?.parse()?),
            "generation" => self.generation = args.next_pos().ok_or("number")?.parse()?,
            "at" => self.now = Millis(args.next_pos().ok_or("time")?.parse()?),
            "count" => write!(out, "{}", self.entries().len())?,
            other => return Err(format!("unknown command {other}").into()),
        }
        args.reject_next()?;
        Ok(out)
    }
}
