//! One consumer group's backlog, consumers and pending entries.

use super::text::{argument, in_database, span};
use super::{Check, Verdict, check};
use crate::doctor::facts::{Context, Group, LAG_MIN};
use crate::doctor::gap::Fact;
use crate::doctor::report::Case;
use crate::doctor::report::Severity::{self, Critical, Note, Warning};
use crate::terminal::key_name;
use indicatif::HumanCount;
use std::time::Duration;
use weir_admin::dlq::{Policy, default_key, is_callback_group};
use weir_admin::{GroupWork, Name};
use weir_client::{ConsumerInfo, EntryId, PendingEntry};
use weir_types::key_slot;

/// The Rust worker gives up after this many deliveries by default.
const DELIVERIES_MAX: u64 = 10;
const IDLE_CONSUMERS_MIN: u64 = 100;
/// This many trimmed pending entries are a finding however young they are.
const TRIMMED_MANY: u64 = 1000;
/// The shortest CONSUMERTTL that a remedy suggests.
const CONSUMER_TTL: Duration = Duration::from_secs(3600);

pub(super) const CHECKS: &[Check<Group>] = &[
    check("no-consumers", "Entries wait for a group that nobody reads", no_consumers),
    check("growing-backlog", "A group's consumers do not keep up", growing_backlog),
    check("dead-consumer", "A silent consumer holds pending entries", dead_consumer),
    check("stuck-pending", "Entries were delivered long ago and never acknowledged", stuck_pending),
    check("poison-entry", "An entry is delivered again and again", poison_entry),
    check("trimmed-pending", "Entries were trimmed before they were acknowledged", trimmed_pending),
    check("trimmed-unread", "Entries were trimmed before they were delivered", trimmed_unread),
    check("idle-consumers", "A group collects consumers that never return", idle_consumers),
    check("pending-limit", "A group receives no new entries because of MAXPENDING", pending_limit),
    check("exhausted-entries", "Entries have no attempts left and are not dead-lettered", exhausted_entries),
    check("dropped-entries", "Entries left the stream before their retry or dead letter", dropped_entries),
];

impl Group {
    /// The key and the group, as arguments of a command.
    pub(super) fn arguments(&self) -> String {
        format!("{} {}", argument(&self.stream.row.key, "KEY"), argument(&self.row.name, "GROUP"))
    }

    pub(super) fn case(&self, severity: Severity, evidence: String, remedy: String) -> Case {
        Case::new(severity, evidence, in_database(self.stream.row.db, remedy))
    }

    fn claim_command(&self, context: &Context) -> String {
        format!("`XAUTOCLAIM {} CONSUMER {} 0`", self.arguments(), context.stale_after.as_millis())
    }

    /// A number from the policy, or 0 without one.
    pub(super) fn in_policy(&self, number: impl Fn(&Policy) -> u64) -> Fact<u64> {
        Ok(self.policy.as_ref()?.as_ref().map_or(0, number))
    }

    /// The XGROUP POLICY command for `options`. It also limits the attempts, unless the policy does already.
    fn policy_command(&self, options: &str) -> Fact<String> {
        let limit = match self.in_policy(|policy| policy.max_deliver)? {
            0 => format!(" MAXDELIVER {DELIVERIES_MAX}{}", self.dead_letter_option()?),
            _ => String::new(),
        };
        Ok(format!("`XGROUP POLICY {}{options}{limit}`", self.arguments()))
    }

    /// Suggests the key that the Rust worker uses, unless the policy has one.
    fn dead_letter_option(&self) -> Fact<String> {
        if self.policy.as_ref()?.as_ref().is_some_and(|policy| policy.dead_letter.is_some()) {
            return Ok(String::new());
        }
        let key = &self.stream.row.key.0[..];
        let dead = default_key(key);
        let is_usable = self.stream.row.db != 0 || key_slot(&dead) == key_slot(key);
        let placeholder = "KEY_IN_THE_SAME_SLOT";
        Ok(format!(
            " DEADLETTER {}",
            if is_usable { argument(&Name(dead), placeholder) } else { placeholder.into() }
        ))
    }

    /// Makes the server retry stale entries.
    fn retry_command(&self, context: &Context) -> Fact<String> {
        self.policy_command(&format!(" ACKWAIT {}", context.stale_after.as_millis().max(1)))
    }

    /// Whether MAXPENDING holds back new entries from the group's consumers. These look silent while they block.
    pub(super) fn is_at_pending_limit(&self) -> Fact<bool> {
        let limit = self.in_policy(|policy| policy.max_pending)?;
        Ok(limit > 0 && self.row.pending >= limit && self.row.consumers > 0)
    }

    /// A consumer that holds an entry within ACKWAIT is working, however long ago it last read.
    fn silent_consumers(&self, context: &Context) -> Fact<Vec<&ConsumerInfo>> {
        let has_leases = self.in_policy(|policy| policy.ack_wait_ms).is_ok_and(|ms| ms > 0);
        let is_silent = |consumer: &&ConsumerInfo| {
            consumer.idle > context.stale_after && !(has_leases && consumer.pending > 0)
        };
        Ok(self.consumers.as_ref()?.iter().filter(is_silent).collect())
    }

    fn has_live_consumer(&self, context: &Context) -> Fact<bool> {
        Ok(self.silent_consumers(context)?.len() < self.consumers.as_ref()?.len())
    }

    /// `None` without a policy, or if the server is too old to report it.
    fn work(&self) -> Option<&GroupWork> {
        Some(&self.progress.as_ref().ok()?.as_ref()?.work)
    }

    /// The oldest entry that only lacks a reader. Workers that wait for a pause, a rate or a key look silent.
    fn next_deliverable(&self) -> Fact<Option<EntryId>> {
        let has_ready = self.work().is_some_and(|work| work.ready > 0);
        let Some(next) = *self.next_id.as_ref()? else {
            let retry = self.pending.iter().flatten().find(|entry| has_ready && is_released(entry));
            return Ok(retry.map(|entry| entry.id));
        };
        let (flow, keys) = (self.flow.as_ref()?, self.keys.as_ref()?);
        Ok(match keys.iter().find(|key| key.reason == "ready") {
            _ if flow.paused || flow.throttled => None,
            Some(key) => key.id.as_ref().and_then(|id| id.parse().ok()),
            // Entries without a key, or of a key with room under PERKEY, can start beside those that are pending.
            None if has_ready => {
                let busy = keys
                    .iter()
                    .filter(|key| key.backlog > 0 && (key.key.is_none() || key.reason == "in-flight"));
                busy.filter_map(|key| key.id.as_ref()?.parse::<EntryId>().ok()).min().max(Some(next))
            }
            None => (keys.is_empty() && (!flow.indexing || flow.ready_keys > 0)).then_some(next),
        })
    }

    /// Describes the undelivered entries, unless the oldest deliverable one is recent.
    pub(super) fn overdue(&self, context: &Context) -> Fact<Option<String>> {
        let Some(next) = self.next_deliverable()? else { return Ok(None) };
        let bound = if self.row.lag_exact { "" } else { "up to " };
        let lag = match self.row.lag {
            0 => "retries are due".to_owned(),
            lag => format!("the lag is {bound}{}", HumanCount(lag)),
        };
        Ok(match context.age(next) {
            None => Some(lag),
            Some(age) => {
                (age > context.stale_after).then(|| format!("{lag}, and the next entry is {} old", span(age)))
            }
        })
    }
}

fn is_released(entry: &PendingEntry) -> bool {
    entry.idle == Duration::from_millis(u64::MAX)
}

/// The time since the last delivery. XNACK resets that, so a released entry counts from its creation.
fn waited(entry: &PendingEntry, context: &Context) -> Duration {
    if is_released(entry) { context.age(entry.id).unwrap_or_default() } else { entry.idle }
}

fn no_consumers(group: &Group, context: &Context) -> Verdict {
    let Some(overdue) = group.overdue(context)? else { return Ok(None) };
    let is_held = match group.work() {
        Some(work) if work.ready > 0 => false,
        work => work.is_some_and(|work| work.waits_for_memory) || group.is_at_pending_limit()?,
    };
    Ok((!group.has_live_consumer(context)? && !is_held).then(|| {
        let evidence = format!("no consumer has read for {}; {overdue}", span(context.stale_after));
        let remedy =
            format!("start its consumers, or run `XGROUP DESTROY {}` if it is unused", group.arguments());
        group.case(Warning, evidence, remedy)
    }))
}

fn growing_backlog(group: &Group, context: &Context) -> Verdict {
    if group.row.lag < LAG_MIN
        || !group.rates.is_empty()
        || group.work().is_some_and(|work| work.waits_for_memory)
    {
        return Ok(None);
    }
    // A key is briefly ready between an acknowledgement and the next read. More consumers help only if more jobs wait.
    let ready = group.work().map_or(group.flow.as_ref()?.ready_keys, |work| work.ready);
    if !group.keys.as_ref()?.is_empty() && ready <= group.row.consumers {
        return Ok(None);
    }
    let Some(overdue) = group.overdue(context)? else { return Ok(None) };
    let shrinks = group.info.as_ref()?.lag.is_some_and(|later| later < group.row.lag);
    Ok((!shrinks && group.has_live_consumer(context)? && !group.is_at_pending_limit()?).then(|| {
        let remedy = "add consumers, read with a larger COUNT, or speed up the handler";
        Case::new(Warning, format!("{overdue}; it did not shrink during the check"), remedy)
    }))
}

fn dead_consumer(group: &Group, context: &Context) -> Verdict {
    // Either setting releases the entries in time.
    if group.row.pending == 0 || group.in_policy(|policy| policy.ack_wait_ms.max(policy.consumer_ttl_ms))? > 0
    {
        return Ok(None);
    }
    let (retry, has_policy) = (group.retry_command(context)?, group.policy.as_ref()?.is_some());
    let mut dead = group.silent_consumers(context)?;
    dead.retain(|consumer| consumer.pending > 0);
    Ok(dead.iter().max_by_key(|consumer| consumer.pending).map(|worst| {
        let (name, pending) = (key_name(&worst.name), HumanCount(worst.pending));
        let others = if dead.len() > 1 { format!(", like {} more", dead.len() - 1) } else { String::new() };
        let evidence =
            format!("{name} has {pending} pending and has been silent for {}{others}", span(worst.idle));
        let deleting = if has_policy { "also releases" } else { "without a policy would drop" };
        let remedy = format!(
            "give them back with the console or weir give-back, let the server retry them with {retry}, or have a live consumer run {} and process the result. \
             Deleting the consumer {deleting} its entries",
            group.claim_command(context)
        );
        group.case(Warning, evidence, remedy)
    }))
}

/// Leaves out the entries that `dead_consumer` and `trimmed_pending` explain, and those that a policy will handle.
fn stuck_pending(group: &Group, context: &Context) -> Verdict {
    let oldest = Duration::from_millis(group.row.oldest_pending_ms.unwrap_or(0));
    // Entries without an owner do not count toward `oldest`.
    let has_released = group.pending.as_ref().is_ok_and(|rows| rows.iter().any(is_released));
    if oldest <= context.stale_after && !has_released || group.in_policy(|policy| policy.ack_wait_ms)? > 0 {
        return Ok(None);
    }
    let (retry, has_policy) = (group.retry_command(context)?, group.policy.as_ref()?.is_some());
    let (silent, details) =
        (group.silent_consumers(context).unwrap_or_default(), group.stream.details.as_ref().ok());
    let is_trimmed = |entry: &&PendingEntry| details.is_some_and(|details| details.has_trimmed(entry.id));
    let has_lost = group.pending.iter().flatten().filter(is_trimmed).count() as u64 > group.replayed;
    let is_stuck = |entry: &&PendingEntry| {
        let is_left_to_policy = has_policy && is_released(entry);
        let is_lost = has_lost && is_trimmed(entry);
        waited(entry, context) > context.stale_after
            && !is_left_to_policy
            && !silent.iter().any(|consumer| consumer.name == entry.consumer)
            && !is_lost
    };
    let pending = HumanCount(group.row.pending);
    let evidence = match &group.pending {
        Err(_) => Some(format!("the oldest of {pending} pending entries has waited for {}", span(oldest))),
        Ok(entries) => entries.iter().find(is_stuck).map(|entry| {
            format!(
                "entry {} has waited for {}, with {pending} pending in all",
                entry.id,
                span(waited(entry, context))
            )
        }),
    };
    Ok(evidence.map(|evidence| {
        let remedy = format!(
            "give them back with the console or weir give-back. Make the handler call XACK on every path that is done \
             with an entry, and retry the others with {retry} or {}",
            group.claim_command(context)
        );
        group.case(Warning, evidence, remedy)
    }))
}

fn poison_entry(group: &Group, context: &Context) -> Verdict {
    let worst = group.pending.as_ref()?.iter().max_by_key(|entry| entry.deliveries);
    let Some(entry) = worst.filter(|entry| entry.deliveries > DELIVERIES_MAX) else { return Ok(None) };
    if group.in_policy(|policy| policy.max_deliver)? > 0 {
        return Ok(None);
    }
    let evidence = match entry.deliveries {
        deliveries if deliveries >= i64::MAX as u64 => {
            format!("entry {} was released with XNACK FATAL", entry.id)
        }
        deliveries => format!("entry {} was delivered {} times", entry.id, HumanCount(deliveries)),
    };
    let limit = match group.in_policy(|policy| policy.ack_wait_ms)? {
        0 => group.retry_command(context)?,
        _ => group.policy_command("")?,
    };
    let (id, key) = (entry.id, argument(&group.stream.row.key, "KEY"));
    let mut remedy = format!("let the server move such entries aside with {limit}");
    // XRANGE may not find a replayed entry, and XACK would then discard its only copy.
    if group.replayed == 0 {
        remedy += &format!(
            ", or save this one from `XRANGE {key} {id} {id}` and run `XACK {} {id}` (for a submitted job, weir ack)",
            group.arguments()
        );
    }
    Ok(Some(group.case(Warning, evidence, remedy)))
}

fn trimmed_pending(group: &Group, context: &Context) -> Verdict {
    if group.row.pending == 0 {
        return Ok(None);
    }
    // Each entry of the stream can be pending only once. Any of the missing entries may be a replayed one.
    let mut trimmed = group.row.pending.saturating_sub(group.stream.row.length + group.replayed);
    if trimmed < TRIMMED_MANY {
        let details = group.stream.details.as_ref()?;
        let sampled = group.pending.as_ref()?.iter().filter(|entry| details.has_trimmed(entry.id));
        // A handler that is still running has its own copy.
        let stale = sampled.clone().filter(|entry| waited(entry, context) > context.stale_after);
        if stale.count() as u64 <= group.replayed {
            return Ok(None);
        }
        trimmed = trimmed.max(sampled.count() as u64 - group.replayed);
    }
    let (trimmed, pending) = (HumanCount(trimmed), HumanCount(group.row.pending));
    let evidence =
        format!("at least {trimmed} of {pending} pending entries are gone, so more consumers do not help");
    let clear = match group.in_policy(|policy| policy.ack_wait_ms)? {
        0 => {
            format!(", and repeat {} with the cursor it returns to clear them", group.claim_command(context))
        }
        _ => ". The policy drops these entries without a dead letter".to_owned(),
    };
    let remedy = format!("raise MAXLEN to the value from `weir size`{clear}");
    Ok(Some(group.case(Critical, evidence, remedy)))
}

fn trimmed_unread(group: &Group, _: &Context) -> Verdict {
    // The check lost-jobs has the exact number.
    if group.work().is_some_and(|work| work.removals.lost > 0) {
        return Ok(None);
    }
    // With keys, the position and the read counter do not tell which entries were delivered.
    if group.row.lag == 0 || group.flow.as_ref()?.queued > 0 {
        return Ok(None);
    }
    // Nothing records whether a trimmed entry would have matched a filter.
    if group.fields.as_ref().is_ok_and(|fields| fields.filter.is_some()) {
        return Ok(None);
    }
    let (details, info) = (group.stream.details.as_ref()?, group.info.as_ref()?);
    let remedy = "raise MAXLEN to the value from `weir size`, or trim with the ACKED option";
    // RETAIN-UNACKED never drops an entry that a group has not received, but may have done so before it was created.
    if details.drops_acknowledged
        && !details.has_retention
        && info.last_delivered_id == weir_client::EntryId::MIN
    {
        return Ok(None);
    }
    // Nothing records whether such a group was created before or after the trim.
    if info.last_delivered_id == weir_client::EntryId::MIN && details.removed > 0 {
        let removed = HumanCount(details.removed);
        let evidence = format!("it has received nothing yet, and {removed} entries have left the stream");
        return Ok(Some(Case::new(Warning, evidence, format!("start its consumers; {remedy}"))));
    }
    let missed = info.entries_read.map_or(0, |read| details.removed.saturating_sub(read));
    Ok((missed > 0 && details.has_trimmed(info.last_delivered_id)).then(|| {
        let evidence =
            format!("it will never receive {} entries after {}", HumanCount(missed), info.last_delivered_id);
        Case::new(Critical, evidence, remedy)
    }))
}

fn idle_consumers(group: &Group, context: &Context) -> Verdict {
    let all = group.row.consumers;
    if all < IDLE_CONSUMERS_MIN || group.in_policy(|policy| policy.consumer_ttl_ms)? > 0 {
        return Ok(None);
    }
    let (idle, example) = match (group.silent_consumers(context), context.connected_clients) {
        (Ok(mut silent), _) => {
            silent.retain(|consumer| consumer.pending == 0);
            let example =
                silent.iter().max_by_key(|consumer| consumer.idle).map(|oldest| Name::from(&oldest.name[..]));
            // A consumer also looks idle while it blocks.
            ((silent.len() as u64).saturating_sub(context.blocked_clients), example)
        }
        (Err(_), Some(connected)) => (all.saturating_sub(connected), None),
        (Err(why), None) => return Err(why),
    };
    Ok((idle >= IDLE_CONSUMERS_MIN).then(|| {
        let evidence = format!("at least {} of {} consumers are idle", HumanCount(idle), HumanCount(all));
        let name = example.map_or_else(|| "CONSUMER".to_owned(), |name| argument(&name, "CONSUMER"));
        let remedy = format!(
            "let the server remove them with `XGROUP POLICY {0} CONSUMERTTL {1}`, or give consumers stable names and \
             delete those without pending entries, as with `XGROUP DELCONSUMER {0} {name}`",
            group.arguments(),
            context.stale_after.max(CONSUMER_TTL).as_millis()
        );
        group.case(Warning, evidence, remedy)
    }))
}

fn pending_limit(group: &Group, context: &Context) -> Verdict {
    if group.row.lag == 0 || !group.is_at_pending_limit()? {
        return Ok(None);
    }
    Ok(group.overdue(context)?.map(|overdue| {
        let evidence = format!("its {} pending entries reach the limit; {overdue}", HumanCount(group.row.pending));
        let remedy = format!(
            "more consumers do not help: check that they run and acknowledge, find the entries that block it with \
             `XPENDING {} - + 10`, or raise MAXPENDING",
            group.arguments()
        );
        group.case(Warning, evidence, remedy)
    }))
}

fn exhausted_entries(group: &Group, _: &Context) -> Verdict {
    let Some(policy) = group.policy.as_ref()?.as_ref().filter(|policy| policy.exhausted > 0) else {
        return Ok(None);
    };
    let count = HumanCount(policy.exhausted);
    Ok(Some(match &policy.dead_letter {
        None => {
            let remedy = format!("run `XGROUP POLICY {}{}`", group.arguments(), group.dead_letter_option()?);
            group.case(Warning, format!("{count} stay pending, because the policy has no DEADLETTER"), remedy)
        }
        Some(key) => {
            let evidence =
                format!("{count} stay pending, because they cannot be appended to {}", key_name(&key.0));
            let remedy = format!(
                "check that `TYPE {}` is stream or none, that it is in the slot of the source, and that memory and \
                 disk are not full. The move is retried every second",
                argument(key, "KEY")
            );
            group.case(Critical, evidence, remedy)
        }
    }))
}

/// A note, because the counter never returns to 0.
fn dropped_entries(group: &Group, _: &Context) -> Verdict {
    let dropped = group.in_policy(|policy| policy.dropped)?;
    Ok((dropped > 0).then(|| {
        let evidence =
            format!("{} pending entries were trimmed or deleted since the policy was created", HumanCount(dropped));
        let remedy = if is_callback_group(&group.row.name.0) {
            "these letters were replayed, purged or trimmed while their callback was failing. Fix the callback"
        } else {
            "keep entries for longer than all attempts with their ACKWAIT and BACKOFF take, or replace the bound with \
             RETAIN-UNACKED"
        };
        Case::new(Note, evidence, remedy)
    }))
}
