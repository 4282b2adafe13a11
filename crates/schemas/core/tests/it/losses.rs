//! Checks that no id is assigned twice while the topic loses arbitrary records, writes fail, and old backups
//! are restored.

use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash as _, Hasher as _},
};

use ottla_schemas_core::{AllowAll, Append, Decision, IdReservations, Registry};
use serde_json::json;

use crate::{
    log::{Log, json, request, restore, settings, store_reservations},
    size::sized,
};

const STEPS: usize = 150;

#[derive(Default)]
struct World {
    seed: u64,
    draws: u64,
    /// False injects a bug: the id reservations are lost together with the end of the log.
    has_notes: bool,
    log: Log,
    reservations: IdReservations,
    /// The reservations as a node with stale metadata sees them.
    old_notes: IdReservations,
    /// The log and the reservations in a backup are captured at different times.
    backup: (Log, IdReservations),
    restores: i32,
    /// An append whose reservations are stored, but whose records are delayed.
    late: Option<Append>,
    /// The schema of each context and id that has ever been in the log.
    given: BTreeMap<(bool, i64), String>,
}

impl World {
    fn below(&mut self, end: usize) -> usize {
        self.draws += 1;
        let mut hasher = DefaultHasher::new();
        (self.seed, self.draws).hash(&mut hasher);
        hasher.finish() as usize % end
    }

    fn append(&mut self, append: Append) -> Result<(), String> {
        if append.expected_offset != self.log.end {
            return Ok(());
        }
        for record in append.records {
            let value = record.value.as_ref().map(json).unwrap_or_default();
            self.log.push(record);
            let (Some(id), Some(subject)) = (value["id"].as_i64(), value["subject"].as_str()) else {
                continue;
            };
            if subject.ends_with("__ottla_ids") {
                continue;
            }
            let schema = value["schema"].to_string();
            let known = self.given.entry((subject.starts_with(':'), id)).or_insert_with(|| schema.clone());
            if *known != schema {
                return Err(format!("id {id} is {known} and {schema}"));
            }
        }
        Ok(())
    }

    fn send(&mut self, method: &str, target: &str, body: &str) -> Result<(), String> {
        let request = request(method, target, body).unwrap();
        for _ in 0..20 {
            if self.below(4) > 0 {
                self.old_notes = self.reservations.clone();
            }
            let registry = Registry::new(settings(), self.log.load());
            let Decision::Append(append) = registry.decide(&request, &AllowAll, &self.old_notes) else {
                return Ok(());
            };
            if !store_reservations(&mut self.reservations, &append) {
                continue;
            }
            if self.below(8) == 0 {
                self.late = Some(append);
                return Ok(());
            }
            let is_last = append.response.is_some();
            self.append(append)?;
            if is_last {
                return Ok(());
            }
        }
        Err("the request never ends".into())
    }

    fn register(&mut self, subject: &str, imports: bool) -> Result<(), String> {
        let schema = format!(r#"{{"type":"fixed","name":"F","size":{}}}"#, 1 + self.below(30));
        let newest = self.given.keys().map(|(_, id)| *id).max().unwrap_or(0);
        let id = imports.then(|| (newest + 5 - self.below(10) as i64).max(1));
        let mode = if imports { "IMPORT" } else { "READWRITE" };
        self.send("PUT", &format!("/mode/{subject}?force=true"), &json!({ "mode": mode }).to_string())?;
        let body = json!({"schema": schema, "id": id}).to_string();
        self.send("POST", &format!("/subjects/{subject}/versions?force=true"), &body)
    }

    fn step(&mut self) -> Result<(), String> {
        let subject = format!("{}s{}", ["", ":.team:"][self.below(2)], self.below(40));
        let offset = self.below(self.log.end as usize + 1) as i64;
        match self.below(30) {
            0..12 => return self.register(&subject, false),
            12..17 => return self.register(&subject, true),
            17..21 => {
                self.send("DELETE", &format!("/subjects/{subject}"), "")?;
                return self.send("DELETE", &format!("/subjects/{subject}?permanent=true"), "");
            }
            21 | 22 => return self.late.take().map_or(Ok(()), |late| self.append(late)),
            23 => self.log.compact(self.log.end, self.log.end),
            24 | 25 => self.log.records.retain(|at, _| !(offset..offset + 3).contains(at)),
            26 => {
                if !self.has_notes {
                    self.reservations.clear();
                }
                self.log.records.retain(|at, _| *at < offset);
                self.log.end = offset;
            }
            27 => self.backup.0 = self.log.clone(),
            28 => self.backup.1 = self.reservations.clone(),
            _ if self.has_notes && self.below(3) == 0 => self.restore(),
            _ => {}
        }
        Ok(())
    }

    fn restore(&mut self) {
        (self.log, self.reservations) = self.backup.clone();
        self.restores += 1;
        restore(&mut self.reservations, self.restores * 1_000_000);
        self.old_notes = self.reservations.clone();
        self.late = None;
    }
}

/// Returns the number of assigned ids.
fn run(seed: u64, has_notes: bool) -> Result<usize, String> {
    let mut world = World { seed, has_notes, ..World::default() };
    (0..STEPS).try_for_each(|_| world.step())?;
    Ok(world.given.len())
}

#[test]
fn gives_no_id_twice_when_the_topic_loses_records() {
    for seed in 0..sized(6, 300) {
        let given = run(seed, true).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        assert!(given >= 10, "seed {seed} has given only {given} ids");
    }
}

#[test]
fn finds_an_id_twice_when_the_notes_are_lost_too() {
    assert!((0..20).any(|seed| run(seed, false).is_err_and(|error| error.starts_with("id "))));
}
