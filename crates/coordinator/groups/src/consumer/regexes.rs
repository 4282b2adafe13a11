//! Resolves the regular expressions that members of a consumer group subscribe to into topic names.
//!
//! Matching against all topics can be slow, so it runs in the background, with at most one job per group at a
//! time. One such run is a *refresh*:
//!
//! 1. A heartbeat calls `resolve_regexes`, which hands a job ([`Work`]) to another thread. The job covers the
//!    new expressions, or all of them if topics or ACLs have changed or the refresh interval has passed.
//! 2. The result comes back as a command, and `resolved` writes a record for each expression whose topics
//!    have changed.
//! 3. If that can affect the assignment, the group epoch is bumped, which leads to a new target assignment.

use std::{collections::BTreeSet, sync::Arc};

use ottla_config::Pattern;
use ottla_metadata::Image;
use ottla_types::{CollectTree, Millis};

use super::{
    ConsumerCommand, ConsumerGroup, ConsumerGroupRecord, ResolvedRegex, ResolvedRegexes, TopicFilter,
};
use crate::{Command, Work, modern::ModernRecord, turn::DecisionContext};

/// Minimum and maximum interval in milliseconds between two refreshes that are caused by changes of topics or
/// ACLs. Within these bounds the interval is one millisecond per topic, so that refreshing takes a constant
/// fraction of the time.
const MIN_PAUSE_MS: i64 = 1_000;
const MAX_PAUSE_MS: i64 = 10_000;

/// Once the results of one refresh exceed this many bytes of names, the remaining expressions are left for
/// the next refresh. This limits the size of the batch.
const BATCH_BYTES: usize = 256 << 10;

/// The state of a group's refreshes. It is not persisted, so a new coordinator resolves all expressions
/// again.
#[derive(Clone, Debug, Default)]
pub(super) struct RegexRefresh {
    /// Random id of the running job. A result with another id is ignored.
    job: Option<u64>,
    /// Start time of the last refresh of all expressions, and the `regex_inputs_version` that it used.
    last: Option<(Millis, u64)>,
}

impl RegexRefresh {
    /// Makes the next heartbeat resolve all expressions again.
    pub(super) fn force_refresh(&mut self) {
        self.last = None;
    }
}

impl ConsumerGroup {
    /// Writes tombstones for the resolved expressions that no member subscribes to any more.
    pub(super) fn drop_unused_regexes(&mut self, context: &mut DecisionContext<'_>) {
        let unused =
            self.type_state.resolved.keys().filter(|regex| !self.type_state.regexes.contains_key(*regex));
        for regex in unused.cloned().collect::<Vec<_>>() {
            self.write_record(context, ModernRecord::Specific(ConsumerGroupRecord::Regex(regex, None)));
        }
    }

    /// Starts resolving the new expressions, or all of them if the topics may have changed. As in Kafka,
    /// topics are filtered by the permissions of the member whose heartbeat starts the work.
    pub(super) fn resolve_regexes(
        &mut self,
        context: &mut DecisionContext<'_>,
        may_describe: Option<&TopicFilter>,
    ) {
        let state = &mut self.type_state;
        if state.regexes.is_empty() || state.refresh.job.is_some() {
            return;
        }
        let image = context.cluster.image.clone();
        let version = context.cluster.regex_inputs_version;
        let now = context.ctx.now;
        let pause_ms =
            i64::try_from(image.topics.len()).unwrap_or(i64::MAX).clamp(MIN_PAUSE_MS, MAX_PAUSE_MS);
        // All expressions are resolved again after the configured interval, or after the shorter pause if
        // topics or ACLs have changed since the last refresh.
        let is_due = state.refresh.last.is_none_or(|(at, seen)| {
            now.since(at)
                >= if seen == version { context.config.consumer.regex_refresh_interval_ms } else { pause_ms }
        });
        let to_resolve = state.regexes.keys().filter(|regex| is_due || !state.resolved.contains_key(*regex));
        let to_resolve: Vec<Arc<str>> = to_resolve.cloned().collect();
        if to_resolve.is_empty() {
            return;
        }
        let group_id = self.id.clone();
        let job = (context.ctx.rng)();
        let resolved_at_ms = context.wall_ms();
        state.refresh = RegexRefresh {
            job: Some(job),
            last: if is_due { Some((now, version)) } else { state.refresh.last },
        };
        let may_describe = may_describe.cloned();
        context.work.push(Work::compute(move || {
            let resolve = |regex: &Arc<str>| {
                let topics = matching_topics(regex, &image, may_describe.as_ref());
                let metadata_offset = image.position.offset;
                (regex.clone(), Arc::new(ResolvedRegex { topics, metadata_offset, resolved_at_ms }))
            };
            let regexes = to_resolve.iter().map(resolve).collect();
            Command::Consumer(ConsumerCommand::Resolved(ResolvedRegexes {
                group_id: group_id.clone(),
                job,
                regexes,
            }))
        }));
    }

    /// Writes records for the expressions that are new or whose topics have changed.
    pub(crate) fn resolved(&mut self, context: &mut DecisionContext<'_>, resolved: ResolvedRegexes) {
        if self.type_state.refresh.job.take_if(|job| *job == resolved.job).is_none() {
            return;
        }
        // A member that has switched to an expression that matches nothing may still have a target
        // assignment, which only a new epoch removes.
        let members = self.members();
        let with_target: BTreeSet<&Arc<str>> = members
            .iter()
            .filter(|it| !it.target.is_empty())
            .map(|it| &it.metadata.details.regex)
            .collect_tree();
        let mut needs_epoch = false;
        let mut bytes = 0;
        for (regex, new) in resolved.regexes {
            let old = self.type_state.resolved.get(&regex);
            if !self.type_state.regexes.contains_key(&regex)
                || old.is_some_and(|old| old.topics == new.topics)
            {
                continue;
            } else if bytes > BATCH_BYTES {
                self.type_state.refresh.force_refresh();
                break;
            }
            // A changed result needs a new epoch. The exception is a new expression that matches nothing,
            // provided that none of its members has a target assignment and no assignment is being computed.
            needs_epoch |= old.is_some()
                || !new.topics.is_empty()
                || self.is_assigning()
                || with_target.contains(&regex);
            bytes += regex.len() + new.topics.iter().map(|topic| topic.len()).sum::<usize>();
            self.write_record(context, ModernRecord::Specific(ConsumerGroupRecord::Regex(regex, Some(new))));
        }
        self.bump_epoch_if_needed(context, needs_epoch);
    }
}

/// Returns the matching topics. An expression in a log that Kafka wrote may be too expensive for Ottla to
/// accept, in which case it matches nothing.
fn matching_topics(regex: &str, image: &Image, may_describe: Option<&TopicFilter>) -> BTreeSet<Arc<str>> {
    let Some(pattern) = Pattern::new(regex) else { return BTreeSet::new() };
    let names = image.topics.iter().map(|topic| &topic.name).filter(|name| pattern.matches(name));
    names.filter(|name| may_describe.is_none_or(|filter| filter.0(name))).cloned().collect()
}
