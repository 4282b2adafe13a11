//! Runs the commands of the golden scripts against a coordinator with an in-memory log.

mod show;

use std::{collections::BTreeMap, error::Error, sync::Arc};

use goldenscript::{ArgumentConsumer, Command as Line, Context};
use ottla_state_machine::{Coordinator, Core, Ctx, Decision, RequestToken};
use ottla_transactions::{
    AddPartitions, Command, EndTxn, InitProducerId, ListTransactions, Producer, ProducerIds, Record,
    Response, State, Transaction, Transactions, TransactionsConfig, VerifyPartitions,
};
use ottla_types::{ErrorCode, Millis, TopicPartition};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Wall clock at the start of every script, in milliseconds.
const EPOCH_MS: i64 = 1_000_000;

/// A coordinator, its log, and the names that scripts use.
pub(crate) struct ScriptRunner {
    config: TransactionsConfig,
    ids: Arc<ProducerIds>,
    version: i16,
    transactions: Option<Transactions>,
    log: Vec<Record>,
    now: i64,
    /// Sum of all jumps of the wall clock, in milliseconds.
    stepped: i64,
    tokens: BTreeMap<u64, String>,
    refuse: Option<ErrorCode>,
}

impl Default for ScriptRunner {
    fn default() -> Self {
        let ids = Arc::new(ProducerIds::default());
        ids.refill(7..1_000);
        Self {
            config: TransactionsConfig { abort_interval_ms: 1, ..TransactionsConfig::default() },
            ids,
            version: 2,
            transactions: None,
            log: Vec::new(),
            now: 0,
            stepped: 0,
            tokens: BTreeMap::new(),
            refuse: None,
        }
    }
}

impl goldenscript::Runner for ScriptRunner {
    type Command = Line;

    fn run(&mut self, line: &Line, _: &Context) -> Result<String> {
        let mut args = line.consume_args();
        let out = match line.name.as_str() {
            "config" => {
                let config = &mut self.config;
                config.max_timeout_ms = number(&mut args, "max-timeout", config.max_timeout_ms)?;
                config.abort_interval_ms = number(&mut args, "interval", config.abort_interval_ms)?;
                config.next_transaction_wait_ms = number(&mut args, "wait", config.next_transaction_wait_ms)?;
                config.id_expiration_ms = number(&mut args, "expiration", config.id_expiration_ms)?;
                self.ids.refill(7..7 + number(&mut args, "ids", 1_000)?);
                self.version = number(&mut args, "version", self.version)?;
                String::new()
            }
            "ids" => {
                let count: i64 = required(args.next_pos(), "COUNT")?.parse()?;
                let first = number(&mut args, "from", 100)?;
                self.ids.refill(first..first + count);
                String::new()
            }
            "version" => {
                self.version = required(args.next_pos(), "LEVEL")?.parse()?;
                self.decide(RequestToken(u64::MAX), Command::SetVersion(self.version))
            }
            "tick" => {
                let ms: i64 = required(args.next_pos(), "MS")?.parse()?;
                self.tick(ms)
            }
            "step-clock" => {
                self.stepped += number(&mut args, "forward", 0_i64)? - number(&mut args, "back", 0_i64)?;
                String::new()
            }
            "record" => {
                let record = self.record(&mut args)?;
                self.log.push(record);
                String::new()
            }
            "restart" => self.restart(),
            "refuse" => {
                self.refuse = Some(ErrorCode(required(args.next_pos(), "CODE")?.parse()?));
                String::new()
            }
            "deadline" => match self.core().deadline() {
                Some(at) => format!("in {} ms\n", at.0 - self.now),
                None => "none\n".to_owned(),
            },
            "written" => {
                let producer = producer(&mut args)?;
                let partitions = partitions(&mut args)?;
                self.decide(RequestToken(u64::MAX), Command::MarkersWritten { producer, partitions })
            }
            name => {
                let token = self.token(required(args.next_pos(), "TOKEN")?);
                let command = command(name, &mut args)?;
                self.decide(token, command)
            }
        };
        args.reject_next()?;
        Ok(out)
    }
}

fn required<'a>(value: Option<&'a str>, what: &str) -> Result<&'a str> {
    value.ok_or_else(|| format!("{what} is missing").into())
}

fn number<T: std::str::FromStr<Err: Error + 'static>>(
    args: &mut ArgumentConsumer<'_>,
    key: &str,
    or: T,
) -> Result<T> {
    Ok(args.take_key(key).map(str::parse).transpose()?.unwrap_or(or))
}

fn list(value: Option<&str>) -> impl Iterator<Item = &str> {
    value.into_iter().flat_map(|value| value.split(','))
}

fn id_and_epoch(text: &str) -> Result<(i64, i16)> {
    let (id, epoch) = text.split_once('/').ok_or("ID/EPOCH is wanted")?;
    Ok((id.parse()?, epoch.parse()?))
}

fn producer(args: &mut ArgumentConsumer<'_>) -> Result<Producer> {
    let transactional_id = required(args.next_pos(), "NAME")?.into();
    let (producer_id, producer_epoch) = id_and_epoch(required(args.next_pos(), "PRODUCER")?)?;
    Ok(Producer { transactional_id, producer_id, producer_epoch })
}

fn partitions(args: &mut ArgumentConsumer<'_>) -> Result<Vec<TopicPartition>> {
    let mut partitions = Vec::new();
    while let Some(text) = args.next_pos() {
        let (topic, partition) = text.rsplit_once('-').ok_or("TOPIC-PARTITION is wanted")?;
        partitions.push(TopicPartition::new(topic, partition.parse()?));
    }
    Ok(partitions)
}

fn command(name: &str, args: &mut ArgumentConsumer<'_>) -> Result<Command> {
    let client_version = number(args, "v", 2)?;
    Ok(match name {
        "init" => Command::InitProducerId(InitProducerId {
            transactional_id: required(args.next_pos(), "NAME")?.into(),
            timeout_ms: number(args, "timeout", 60_000)?,
            expected: args.take_key("producer").map(id_and_epoch).transpose()?,
        }),
        "add" => {
            let should_wait = number(args, "wait", true)?;
            let producer = producer(args)?;
            let partitions = partitions(args)?;
            Command::AddPartitions(AddPartitions { producer, partitions, client_version, should_wait })
        }
        "verify" => {
            let producer = producer(args)?;
            let partitions = partitions(args)?;
            Command::VerifyPartitions(VerifyPartitions { producer, partitions })
        }
        "commit" | "abort" => {
            Command::End(EndTxn { producer: producer(args)?, commit: name == "commit", client_version })
        }
        "describe" => Command::Describe(required(args.next_pos(), "NAME")?.into()),
        "list" => Command::List(ListTransactions {
            states: std::sync::Arc::new(list(args.take_key("states")).map(Into::into).collect()),
            producer_ids: std::sync::Arc::new(
                list(args.take_key("producers")).map(str::parse).collect::<std::result::Result<_, _>>()?,
            ),
            longer_than_ms: args.take_key("longer").map(str::parse).transpose()?,
        }),
        other => return Err(format!("no such command: {other}").into()),
    })
}

impl ScriptRunner {
    fn core(&mut self) -> &mut Transactions {
        let config = self.config;
        let ids = &self.ids;
        let version = self.version;
        self.transactions.get_or_insert_with(|| Transactions::new(config, ids.clone(), version))
    }

    fn token(&mut self, name: &str) -> RequestToken {
        let token = self.tokens.len() as u64;
        self.tokens.insert(token, name.to_owned());
        RequestToken(token)
    }

    fn record(&self, args: &mut ArgumentConsumer<'_>) -> Result<Record> {
        let producer = producer(args)?;
        let state = required(args.next_pos(), "STATE")?;
        let states =
            [State::Empty, State::Ongoing, State::PrepareCommit, State::PrepareAbort, State::CompleteCommit];
        let state = states.into_iter().find(|known| known.name() == state).ok_or("no such state")?;
        let value = Transaction {
            producer_id: producer.producer_id,
            previous_producer_id: producer.producer_id,
            next_producer_id: -1,
            producer_epoch: producer.producer_epoch,
            last_producer_epoch: -1,
            timeout_ms: 60_000,
            state,
            partitions: partitions(args)?.into_iter().collect(),
            started_ms: EPOCH_MS + self.now,
            updated_ms: EPOCH_MS + self.now,
            client_version: 2,
        };
        Ok(Record::Transaction { transactional_id: producer.transactional_id, value, is_flexible: true })
    }

    fn with_ctx<R>(&mut self, work: impl FnOnce(&mut Transactions, &mut Ctx<'_>) -> R) -> R {
        let now = self.now;
        let wall = Millis(EPOCH_MS + self.now + self.stepped);
        let mut rng = || unreachable!("transactions need no random numbers");
        work(self.core(), &mut Ctx { now: Millis(now), wall, earliest: wall, rng: &mut rng })
    }

    fn decide(&mut self, token: RequestToken, command: Command) -> String {
        let decision = self.with_ctx(|transactions, ctx| transactions.decide(ctx, token, command));
        self.carry_out(decision)
    }

    fn carry_out(&mut self, decision: Decision<Record, Response>) -> String {
        let mut decision = decision;
        if let Some(error) = self.refuse
            && !decision.records.is_empty()
        {
            self.refuse = None;
            decision =
                self.with_ctx(|transactions, ctx| transactions.on_append_refused(ctx, decision, error));
        }
        self.core().accept(&decision.records);
        let mut out: String = decision.records.iter().map(show::record).collect();
        for (token, answer) in &decision.responses {
            out.push_str(&show::answer(&self.tokens[&token.0], answer));
        }
        out.extend(self.core().take_work().iter().map(show::markers));
        self.log.extend(decision.records);
        out
    }

    fn tick(&mut self, ms: i64) -> String {
        let until = self.now + ms;
        let mut out = String::new();
        while let Some(at) = self.core().deadline().filter(|at| at.0 <= until) {
            self.now = self.now.max(at.0);
            let now = Millis(self.now);
            for command in self.core().due(now) {
                let output = self.decide(RequestToken(u64::MAX), command);
                out.extend(output.lines().map(|line| format!("@{} {line}\n", now.0)));
            }
        }
        self.now = until;
        out
    }

    /// Simulates a failover: a new coordinator loads the log from Kafka's record format.
    fn restart(&mut self) -> String {
        let mut transactions = Transactions::new(self.config, self.ids.clone(), self.version);
        for record in &self.log {
            let (key, value) = record.encode().expect("the script's names are short");
            transactions.load(&key, value.as_deref(), None).expect("our own bytes");
        }
        self.transactions = Some(transactions);
        let decision = self.with_ctx(Transactions::lead);
        self.carry_out(decision)
    }
}
