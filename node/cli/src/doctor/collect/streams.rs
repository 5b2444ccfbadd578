//! The details of one stream and its groups.

use super::Inspector;
use super::jobs::progress;
use crate::doctor::facts::{Group, Hold, PolicyFields, Rule, Stream, StreamDetails, Timer, lookup};
use crate::doctor::gap::{Fact, Gap};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use weir_admin::dlq::{Command, Policy, UnexpectedReply};
use weir_admin::repair::{Flow, KeyQuery, KeyState, POLICY, Settings};
use weir_admin::{GroupRow, Name, StreamReport, StreamRow};
use weir_client::{Entry, FromValue, GroupInfo, PendingEntry, StreamInfo, Value};
use weir_cluster::level::{Feature, Level};
use weir_env::time::sleep;
use weir_resp::ErrorKind;
use weir_stream::delivery::{Filter, Rate};

/// The most groups that are inspected per stream.
const GROUPS_MAX: usize = 50;
/// XINFO GROUPS and XINFO CONSUMERS have no COUNT, so longer lists are not requested.
const LIST_MAX: u64 = 10_000;
/// The number of pending entries that are read per group, from the lowest ID.
const PENDING_SAMPLE: &[u8] = b"500";
/// The most entries that are read from the end of a stream, and about the most bytes. A few are read however large.
const RECENT_MAX: u64 = 1000;
const RECENT_BYTES_MAX: u64 = 1 << 20;
const RECENT_MIN: u64 = 3;
/// Timers are read in pages of this size, from the earliest.
const TIMER_PAGE: usize = 1000;
const TIMER_PAGES_MAX: usize = 50;
/// The most fields that are kept per timer, and the longest name or value among them.
const TIMER_FIELDS_MAX: usize = 32;
const TIMER_FIELD_BYTES_MAX: usize = 64;
/// A healthy leader moves an exhausted entry to the dead-letter stream within this time.
const DEAD_LETTER_TIME: Duration = Duration::from_millis(200);

impl Inspector {
    /// `None` if the stream has been deleted since it was listed, or if the listing cut its key, which could then name
    /// another stream.
    pub(in crate::doctor) async fn inspect(
        &mut self,
        mut row: StreamRow,
        may_have_timers: bool,
    ) -> Option<(Arc<Stream>, Vec<Group>)> {
        if row.key_bytes.is_some() {
            return None;
        }
        let details = self.call_on(&row, "XINFO STREAM", &[]).await.and_then(details);
        if let Err(Gap { kind: ErrorKind::NoSuchKey | ErrorKind::WrongType, .. }) = details {
            return None;
        }
        let rows = self.group_rows(&mut row).await;
        let infos: Fact<Vec<GroupInfo>> = match row.group_count {
            0 => Ok(Vec::new()),
            1..=LIST_MAX => self.call_on(&row, "XINFO GROUPS", &[]).await,
            _ => Err(Gap::new("the stream has too many groups to list")),
        };
        let is_queue = details.as_ref().is_ok_and(|one| one.drops_acknowledged);
        let skipped = match is_queue && self.has_feature(Feature::Corrections) {
            true => self.call_on(&row, "XINFO POLICY", &[]).await.map(skipped),
            false => Ok(0),
        };
        let timers = match may_have_timers && self.has_feature(Feature::Corrections) {
            true => self.timers(&row).await,
            false => Ok(Vec::new()),
        };
        let mut policies = Vec::new();
        for group in &rows {
            policies.push(self.if_supported(&row, "XINFO POLICY", &group.name.0).await);
        }
        let named = Vec::from_iter(policies.iter().flatten().map(|reply| policy_fields(reply.as_ref())));
        let has_filters = named.iter().any(|fields| fields.filter.is_some());
        let recent = match row.length > 0 && named.iter().any(|fields| *fields != PolicyFields::default()) {
            true => self.recent_entries(&row, details.as_ref().map_or(0, |one| one.entry_bytes)).await,
            false => Ok(Vec::new()),
        };
        let has_policy = |reply: &Option<Value>| matches!(parse_policy(reply.clone()), Ok(Some(_)));
        let later = match policies.iter().flatten().any(has_policy) {
            true => self.second_reading(&row).await,
            false => Ok(StreamReport::default()),
        };
        let letters = self.letters(&row).await;
        let stream = Arc::new(Stream { row, details, skipped, timers, has_filters, recent, letters });
        let mut groups = Vec::new();
        for (row, policy) in rows.into_iter().zip(policies) {
            let info = infos.as_ref().map_err(Gap::from).and_then(|infos| {
                let info = infos.iter().find(|info| info.name == row.name.0).cloned();
                info.ok_or_else(|| Gap::new("the group was deleted during the check"))
            });
            groups.push(self.group(&stream, row, info, policy, &later).await);
        }
        Some((stream, groups))
    }

    /// Finds the start through the listing, because the doctor's documented permissions do not include XREVRANGE.
    pub(super) async fn recent_entries(&mut self, row: &StreamRow, entry_bytes: u64) -> Fact<Vec<Entry>> {
        let average_bytes = (row.memory_bytes + row.disk_bytes) / row.length.max(1);
        let count = (RECENT_BYTES_MAX / entry_bytes.max(average_bytes).max(1)).clamp(RECENT_MIN, RECENT_MAX);
        let mut start = "-".to_owned();
        if row.length > count {
            let list = self.streams(&format!("DB {} KEEP {count} KEY", row.db), &[&row.key.0[..]]).await?;
            let split = list.streams.into_iter().find_map(|row| row.split);
            start = split.ok_or_else(|| Gap::new("the stream was deleted during the check"))?.id;
        }
        self.call_on(row, "XRANGE", &[start.as_bytes(), b"+", b"COUNT", count.to_string().as_bytes()]).await
    }

    async fn timers(&mut self, row: &StreamRow) -> Fact<Vec<Timer>> {
        let (mut from, mut found) = (0, BTreeMap::new());
        for _ in 0..TIMER_PAGES_MAX {
            let (start, count) = (from.to_string(), TIMER_PAGE.to_string());
            let page: [&[u8]; 5] = [b"FROM", start.as_bytes(), b"COUNT", count.as_bytes(), b"WITHREPEAT"];
            let timers: Vec<Vec<Value>> = self.call_on(row, "XSCHEDULE LIST", &page).await?;
            let is_last = timers.len() < TIMER_PAGE;
            let last_due = timers.last().and_then(|timer| u64::from_value(timer.get(1)?.clone()).ok());
            // Pages overlap at the time where one ends.
            found.extend(timers.into_iter().filter_map(timer).map(|timer| (timer.token.0.clone(), timer)));
            match last_due {
                _ if is_last => return Ok(found.into_values().collect()),
                Some(due) if due > from => from = due,
                _ => break,
            }
        }
        Err(Gap::new("the stream has too many timers to list"))
    }

    fn has_feature(&self, feature: Feature) -> bool {
        let level = lookup(&self.entry_info, "format_level").map_or(Level::NEWEST, Level);
        level.has(feature)
    }

    /// A listing has only a stream's first few groups.
    async fn group_rows(&mut self, row: &mut StreamRow) -> Vec<GroupRow> {
        let mut groups = std::mem::take(&mut row.groups);
        if row.group_count > groups.len() as u64
            && let Ok(list) = self.streams(&format!("DB {} KEY", row.db), &[&row.key.0[..]]).await
        {
            for group in list.streams.into_iter().flat_map(|row| row.groups) {
                if groups.len() < GROUPS_MAX && !groups.iter().any(|known| known.name == group.name) {
                    groups.push(group);
                }
            }
        }
        groups.retain(|group| group.name_bytes.is_none());
        groups.truncate(GROUPS_MAX);
        groups
    }

    /// `reply` is that to XINFO POLICY.
    async fn group(
        &mut self,
        stream: &Arc<Stream>,
        row: GroupRow,
        info: Fact<GroupInfo>,
        reply: Fact<Option<Value>>,
        later: &Fact<StreamReport>,
    ) -> Group {
        let name = &row.name.0[..];
        let consumers = match row.consumers {
            0 => Ok(Vec::new()),
            1..=LIST_MAX => self.call_on(&stream.row, "XINFO CONSUMERS", &[name]).await,
            _ => Err(Gap::new("the group has too many consumers to list")),
        };
        let pending: Fact<Vec<PendingEntry>> = match row.pending {
            0 => Ok(Vec::new()),
            _ => self.call_on(&stream.row, "XPENDING", &[name, b"-", b"+", PENDING_SAMPLE]).await,
        };
        let unknown_tasks = match &pending {
            Ok(pending) => self.unknown_tasks(&stream.row, name, pending).await,
            Err(why) => Err(Gap::clone(why)),
        };
        let next_id = match row.lag {
            0 => Ok(None),
            _ => {
                let after = format!("({}", row.last_delivered_id);
                let range: [&[u8]; 4] = [after.as_bytes(), b"+", b"COUNT", b"1"];
                let next = self.call_on::<Vec<Entry>>(&stream.row, "XRANGE", &range).await;
                next.map(|entries| entries.first().map(|entry| entry.id))
            }
        };
        let fields = reply.as_ref().map(|reply| policy_fields(reply.as_ref())).map_err(Gap::from);
        let settings =
            reply.as_ref().ok().and_then(Option::as_ref).map(|reply| Settings::parse(POLICY, reply));
        let expects_keys = settings
            .is_some_and(|settings| ["key-rate", "per-key", "on-dead"].iter().any(|name| settings.has(name)));
        let rates = reply.as_ref().ok().and_then(Option::as_ref).map(rates).unwrap_or_default();
        let replayed = reply.as_ref().ok().and_then(Option::as_ref).map_or(0, Policy::replayed);
        let mut policy = reply.and_then(parse_policy);
        if let Ok(Some(first)) = &policy
            && first.exhausted > 0
            && first.dead_letter.is_some()
        {
            let moved = first.dead_lettered;
            sleep(DEAD_LETTER_TIME).await;
            policy = self.if_supported(&stream.row, "XINFO POLICY", name).await.and_then(parse_policy);
            if let Ok(Some(second)) = &mut policy
                && second.dead_lettered > moved
            {
                second.exhausted = 0;
            }
        }
        let flow = self.if_supported(&stream.row, "XINFO FLOW", name).await;
        let flow = flow.and_then(|reply| {
            reply.map_or_else(|| Ok(Flow::default()), |reply| Flow::parse(&reply).map_err(unreadable))
        });
        // With only priorities or a filter, all entries share one nameless key, which holds nothing back.
        let lacks_key_field = fields.as_ref().is_ok_and(|fields| fields.key.is_none());
        let keys = match &flow {
            Ok(flow) if flow.has_keys() && !lacks_key_field => self.keys(&stream.row, &row.name).await,
            Ok(_) => Ok(Vec::new()),
            Err(why) => Err(why.clone()),
        };
        let progress = match &policy {
            Ok(Some(_)) => progress(&stream.row, &row, later).map(Some),
            Ok(None) => Ok(None),
            Err(why) => Err(why.clone()),
        };
        Group {
            stream: stream.clone(),
            row,
            info,
            consumers,
            pending,
            unknown_tasks,
            next_id,
            policy,
            replayed,
            rates,
            expects_keys,
            flow,
            keys,
            fields,
            progress,
        }
    }

    async fn keys(&mut self, stream: &StreamRow, group: &Name) -> Fact<Vec<KeyState>> {
        let query = KeyQuery { stream: &stream.key, group, value: None, count: KeyState::SAMPLE };
        let mut reply = self.call_command(stream, query.command()).await;
        if reply.as_ref().is_err_and(|why| why.kind.is_unsupported()) {
            reply = self.call_command(stream, KeyState::command(&stream.key, group, query.count)).await;
        }
        KeyState::list(&reply?).map_err(unreadable)
    }

    async fn call_command(&mut self, stream: &StreamRow, command: Command) -> Fact<Value> {
        let rest = Vec::from_iter(command.after.iter().map(|argument| &argument[..]));
        self.call_on(stream, command.name, &rest).await
    }

    /// `None` if the cluster is too old for the command.
    async fn if_supported(&mut self, stream: &StreamRow, words: &str, group: &[u8]) -> Fact<Option<Value>> {
        match self.call_on(stream, words, &[group]).await {
            Err(why) if why.kind.is_unsupported() => Ok(None),
            reply => reply.map(Some),
        }
    }
}

fn unreadable(why: UnexpectedReply) -> Gap {
    Gap::new(why.to_string())
}

fn parse_policy(reply: Option<Value>) -> Fact<Option<Policy>> {
    reply.map_or(Ok(None), |reply| Policy::parse(&reply).map_err(unreadable))
}

/// Reads the reply to XINFO POLICY.
fn policy_fields(reply: Option<&Value>) -> PolicyFields {
    let options =
        reply.and_then(|reply| BTreeMap::<String, Value>::from_value(reply.clone()).ok()).unwrap_or_default();
    let name = |option: &str| options.get(option)?.bytes().cloned();
    let patterns = options.get("filter").and_then(Value::array).unwrap_or_default();
    let patterns = patterns.iter().filter_map(Value::bytes).cloned().collect();
    PolicyFields {
        key: name("keyfield"),
        priority: name("priorityfield"),
        filter: name("filterfield").map(|field| Filter { field, patterns }),
    }
}

fn skipped(mut policy: BTreeMap<String, Value>) -> u64 {
    policy.remove("skipped").and_then(|count| u64::from_value(count).ok()).unwrap_or(0)
}

/// Reads the reply to XINFO POLICY.
fn rates(reply: &Value) -> Vec<(&'static str, Rate)> {
    let mut options = BTreeMap::<String, Value>::from_value(reply.clone()).unwrap_or_default();
    let rate = |option: &'static str| {
        let numbers = Vec::<u64>::from_value(options.remove(&option.to_ascii_lowercase())?).ok()?;
        let [count @ 1..=u64::MAX, window_ms] = numbers[..] else { return None };
        Some((option, Rate { count, window_ms }))
    };
    ["RATE", "KEYRATE"].into_iter().filter_map(rate).collect()
}

/// Reads a row of XSCHEDULE LIST WITHREPEAT.
fn timer(row: Vec<Value>) -> Option<Timer> {
    let [token, due, fields, repeat] = <[Value; 4]>::try_from(row).ok()?;
    let mut repeat = BTreeMap::<String, Value>::from_value(repeat).unwrap_or_default();
    let rule = match (repeat.remove("every"), repeat.remove("cron").zip(repeat.remove("tz"))) {
        (Some(ms), _) => Rule::Every { ms: u64::from_value(ms).ok()? },
        (_, Some((cron, tz))) => {
            Rule::Cron { expression: String::from_value(cron).ok()?, zone: String::from_value(tz).ok()? }
        }
        _ => Rule::Once,
    };
    let fields = Vec::<Bytes>::from_value(fields).ok()?;
    let short_fields = fields
        .as_chunks::<2>()
        .0
        .iter()
        .enumerate()
        .filter(|(_, pair)| pair.iter().all(|part| part.len() <= TIMER_FIELD_BYTES_MAX))
        .take(TIMER_FIELDS_MAX)
        .map(|(at, pair)| (at, String::from_utf8_lossy(&pair[0]).into_owned(), pair[1][..].into()))
        .collect();
    Some(Timer {
        token: token.bytes()?[..].into(),
        due_ms: u64::from_value(due).ok()?,
        rule,
        skips_overlap: repeat.contains_key("overlap"),
        hold: hold(repeat),
        short_fields,
    })
}

fn hold(mut repeat: BTreeMap<String, Value>) -> Option<Hold> {
    Some(Hold {
        id: FromValue::from_value(repeat.remove("entry")?).ok()?,
        skipped: u64::from_value(repeat.remove("skipped")?).ok()?,
        state: String::from_value(repeat.remove("state")?).ok()?,
        group: repeat.get("group")?.bytes().map(|name| name[..].into()),
    })
}

fn details(reply: Value) -> Fact<StreamDetails> {
    let setting = |wanted: &str| {
        let mut pairs = reply.array().unwrap_or_default().as_chunks::<2>().0.iter();
        pairs.find(|pair| pair[0].bytes().is_some_and(|name| name == wanted)).map(|pair| &pair[1])
    };
    let is_set = |name: &str| setting(name).is_some_and(|value| *value != Value::Int(0));
    let number =
        |name: &str| setting(name).and_then(|value| u64::from_value(value.clone()).ok()).unwrap_or(0);
    let has_retention = ["retain-maxlen", "retain-duration", "retain-bytes"].into_iter().any(is_set);
    let (retain_s, retain_bytes) = (number("retain-duration"), number("retain-bytes"));
    let drops_acknowledged = is_set("retain-unacked");
    let info =
        StreamInfo::from_value(reply).map_err(|_| Gap::new("cannot read the reply to XINFO STREAM"))?;
    let size = |entry: &Entry| {
        entry.fields.iter().map(|(name, value)| (name.len() + value.len()) as u64).sum::<u64>()
    };
    Ok(StreamDetails {
        first_id: info.first.as_ref().map(|entry| entry.id),
        last_id: info.last_id,
        removed: info.entries_added.unwrap_or(0).saturating_sub(info.length),
        entry_bytes: info.first.iter().chain(&info.last).map(size).max().unwrap_or(0),
        has_retention,
        retain_s,
        retain_bytes,
        drops_acknowledged,
    })
}
