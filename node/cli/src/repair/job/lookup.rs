//! Collects what the stream, its records, its groups and their dead-letter streams know of a job.

use super::{DeadLetter, InGroup, Job};
use crate::link::{self, Link};
use crate::progress::LateMeter;
use crate::repair::syntax::entry_id;
use crate::repair::target::Target;
use crate::terminal::{first_line, note};
use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use indicatif::HumanCount;
use weir_admin::Name;
use weir_admin::dlq::{Command, Connection, Filter, Letter, Policy, Scan};
use weir_admin::job::{LetterSearch, Record, State, Status, is_unavailable};
use weir_admin::repair::{Flow, KeyQuery, Settings, Timer};
use weir_client::{Entry, StreamInfo};
use weir_resp::ErrorKind;
use weir_types::EntryId;

/// The most groups that are shown if none is named.
const GROUPS_MAX: usize = 50;

/// Takes `name` as the id of a record, or else as the token of a timer, or else as an entry ID.
pub(super) async fn find(target: &mut Target, group: Option<&Name>, name: &Name) -> Result<Job> {
    let id = entry_id(&name.to_string()).ok();
    if let Some(record) = read_record(target, name, id.is_none()).await? {
        // A program may name a job after the entry of another.
        if name.0.contains(&b'-')
            && id.is_some_and(|id| u32::try_from(id.ms).is_err() && record.entry != Some(id))
        {
            note(&format!(
                "Note: {name} was taken as the id of a submitted job. For the entry with that ID, write {name}:0."
            ));
        }
        return submitted(target, group, name, record).await;
    }
    // A bare number can be a token, or the first part of an ID. So can a pair of small ones, such as 2026-12.
    let may_be_token = id.is_none_or(|id| u32::try_from(id.ms).is_ok()) || !name.0.contains(&b'-');
    if may_be_token && let Some(job) = scheduled(target, name).await? {
        return Ok(job);
    }
    let Some(id) = id else {
        bail!(
            "{name} is neither an entry ID, such as 1772357400000-0, nor the id of a record or a waiting timer of {}. Only \
             a submitted job has a record, by default for a day after its end: check --db, or search with `weir find`",
            target.stream
        );
    };
    let mut job = added(target, group, id).await?;
    if let Some(record_id) = job.groups.iter().find_map(|group| group.job.record_id.clone()) {
        job.record = read_record(target, &record_id, true).await?;
    } else if !name.0.contains(&b'-') && job.fields.is_empty() {
        note(&format!("Note: found no record with the id {name}, so it was taken as the entry ID {id}."));
    }
    Ok(job)
}

/// A missing permission is pointed out only if a record `is_expected`.
async fn read_record(target: &mut Target, id: &Name, is_expected: bool) -> Result<Option<Record>> {
    match Record::read(&mut target.link, &target.stream, id).await {
        Err(error) if is_unavailable::<Link>(&error) => {
            if is_expected && Link::error_kind(&error) == ErrorKind::NoPermission {
                note(&format!("Note: could not look for a record: {error}"));
            }
            Ok(None)
        }
        record => record,
    }
}

async fn submitted(target: &mut Target, group: Option<&Name>, name: &Name, record: Record) -> Result<Job> {
    if record.id != *name {
        note(&format!("Note: {name} was merged into job {}.", record.id));
    }
    let mut job = Job {
        stream: target.stream.clone(),
        id: record.id.clone(),
        due_ms: record.due_ms.filter(|_| record.state == State::Scheduled),
        awaited: record.awaited(&mut target.link, &target.stream).await?,
        has_expired: has_expired(target, &record).await,
        fields: record.fields(&mut target.link, &target.stream).await?,
        ..Job::default()
    };
    let group = group.unwrap_or(&record.group);
    // After any other ending, the record's group knows less than the record.
    if let Some(id) = record.entry
        && (record.state.is_unfinished() || record.state == State::Dead || *group != record.group)
    {
        if target.groups().await?.contains(group) {
            add_group(&mut job, target, group.clone(), id).await?;
        } else {
            note(&format!(
                "Note: the stream has no group {group}: start its worker, or run `weir group create`."
            ));
        }
    }
    job.record = Some(record);
    Ok(job)
}

/// The job of a waiting timer. The worker libraries put a prefix before the IDs that programs choose.
async fn scheduled(target: &mut Target, name: &Name) -> Result<Option<Job>> {
    for prefix in ["", "job:", "schedule:"] {
        let token = Name([prefix.as_bytes(), &name.0[..]].concat());
        if let Some(timer) = Timer::find(&mut target.link, &target.stream, &token).await? {
            let (stream, due_ms) = (target.stream.clone(), Some(timer.due_ms));
            return Ok(Some(Job { stream, id: timer.token, due_ms, fields: timer.fields, ..Job::default() }));
        }
    }
    Ok(None)
}

/// Goes by a node's clock, since this machine's may be wrong. `false` for a user without access to TIME.
async fn has_expired(target: &mut Target, record: &Record) -> bool {
    let Some(expires_ms) = record.expires_ms else { return false };
    let time = target.query::<(u64, u64)>(Command { name: "TIME", ..Command::default() }).await;
    time.is_ok_and(|(seconds, micros)| expires_ms <= seconds * 1000 + micros / 1000)
}

/// The job that was added as `id`, or whose dead letter has that ID.
async fn added(target: &mut Target, group: Option<&Name>, id: EntryId) -> Result<Job> {
    let stream = target.stream.clone();
    let only = Filter { ids: Some([id].into()), ..Filter::default() };
    if group.is_none()
        && let Some(letter) = first_letter(&mut target.link, &stream, only).await?
    {
        return Ok(of_letter(stream, &letter));
    }
    let bound = Bytes::from(id.to_string());
    let entry = target
        .query::<Vec<Entry>>(link::read("XRANGE", &stream, [bound.clone(), bound.clone()]))
        .await?
        .pop();
    let fields = entry.map(|entry| entry.fields).unwrap_or_default();
    let mut job = Job { stream: stream.clone(), id: bound[..].into(), fields, ..Job::default() };
    let groups = match group {
        Some(group) => vec![group.clone()],
        None => target.groups().await?,
    };
    if groups.len() > GROUPS_MAX {
        note(&format!("Showing {GROUPS_MAX} of {} groups: name one to see it.", groups.len()));
    }
    for group in groups.into_iter().take(GROUPS_MAX) {
        add_group(&mut job, target, group, id).await?;
    }
    if job.fields.is_empty() {
        ensure!(
            !job.groups.is_empty(),
            "{stream} has no entry {id}: it was replayed, deleted or never added"
        );
        let last = target.query::<StreamInfo>(Settings::command(&stream, None)).await?.last_id;
        ensure!(
            id <= EntryId::new(last.ms, last.seq),
            "{stream} has no job {id}, because its last ID is {last}: check the stream and --db. For the ID of a dead \
             letter, name the dead-letter stream"
        );
    }
    Ok(job)
}

/// Uses only the letter, because its source may be gone.
fn of_letter(key: Name, letter: &Letter) -> Job {
    let mut group = InGroup::new(letter.group[..].into(), Status::new(State::Finished), &Policy::default());
    group.set_letter(key, letter);
    Job {
        stream: letter.stream[..].into(),
        id: letter.source_id.to_string().as_bytes().into(),
        groups: vec![group],
        fields: letter.payload().to_vec(),
        ..Job::default()
    }
}

async fn add_group(job: &mut Job, target: &mut Target, group: Name, id: EntryId) -> Result<()> {
    let policy = target.policy(&group).await?;
    let state = Status::read(&mut target.link, &target.stream, &group, id).await?;
    let mut found = InGroup::new(group, state, &policy);
    match found.job.state {
        State::Waiting | State::Retrying => found.held_by = held_by(target, &found, id).await?,
        state if !state.is_unfinished() => {
            for key in LetterSearch::keys(&target.stream, &policy) {
                match dead_letter(target, &key, &found.group, id).await {
                    Ok(Some(letter)) => {
                        job.fields = letter.payload().to_vec();
                        found.set_letter(key, &letter);
                        break;
                    }
                    Ok(None) if state == State::Gone => note_letter(target, &key, &found.group, id).await?,
                    Err(error)
                        if matches!(
                            Link::error_kind(&error),
                            ErrorKind::NoPermission | ErrorKind::WrongType
                        ) =>
                    {
                        note(&format!("Note: could not look for a dead letter in {key}: {error}"));
                    }
                    other => drop(other?),
                }
            }
        }
        _ => {}
    }
    job.groups.push(found);
    Ok(())
}

/// Points out that `id` is the ID of a dead letter, as `weir dlq list` shows it.
async fn note_letter(target: &mut Target, key: &Name, group: &Name, id: EntryId) -> Result<()> {
    let only = Filter { ids: Some([id].into()), group: Some(group.into()), ..Filter::default() };
    if let Some(letter) = first_letter(&mut target.link, key, only).await? {
        let show = target.suggestion("job", &[key], &id.to_string());
        note(&format!(
            "Note: {id} is the ID of the dead letter of job {}. To see it, run `{show}`.",
            letter.source_id
        ));
    }
    Ok(())
}

impl InGroup {
    fn new(group: Name, job: Status, policy: &Policy) -> InGroup {
        InGroup {
            group,
            blocks_key: job.state == State::Dead,
            job,
            max_deliver: policy.max_deliver,
            has_policy: *policy != Policy::default(),
            held_by: None,
            dead_letter: None,
        }
    }

    fn set_letter(&mut self, key: Name, letter: &Letter) {
        let reason = first_line(&letter.reason);
        // The Rust worker gives its error text as the reason.
        let error = letter.error().or_else(|| (letter.reason != reason).then_some(&letter.reason));
        self.job.error = error.map(|text| String::from_utf8_lossy(text).into_owned());
        self.job.state = State::Dead;
        self.job.attempt = Status::attempts(letter.deliveries);
        self.dead_letter = Some(DeadLetter { key, id: letter.id.to_string(), reason });
    }
}

async fn held_by(target: &mut Target, found: &InGroup, id: EntryId) -> Result<Option<String>> {
    let (Target { link, stream, .. }, group) = (target, &found.group);
    let flow = Flow::or_default(link, stream, group).await;
    if flow.paused {
        return Ok(Some("the group's pause".to_owned()));
    }
    if let Some(value) = &found.job.key {
        let key = KeyQuery { stream, group, value: Some(value), count: 1 }.run(link).await?.keys.pop();
        match key.as_ref().map(|key| (&*key.reason, key.id.as_ref())) {
            Some(("paused", _)) => return Ok(Some("the pause of its key".to_owned())),
            Some((reason, Some(first))) if *first != id.to_string() => {
                return Ok(Some(format!("job {first} of the same key ({reason})")));
            }
            Some(("ready" | "backoff", _)) | None => {}
            Some((reason, _)) => return Ok(Some(format!("its key ({reason})"))),
        }
    }
    Ok(flow.throttled.then(|| "the group's rate limit".to_owned()))
}

async fn dead_letter(target: &mut Target, key: &Name, group: &Name, id: EntryId) -> Result<Option<Letter>> {
    let mut search = LetterSearch::start(&mut target.link, key, &target.stream, group, id).await?;
    let mut meter = LateMeter::new();
    while search.step(&mut target.link).await? {
        meter.say(&format!("searched {} dead letters in {key}", HumanCount(search.examined())));
    }
    Ok(search.found)
}

/// `filter` selects a single ID.
async fn first_letter(link: &mut Link, key: &Name, filter: Filter) -> Result<Option<Letter>> {
    let mut scan = Scan::start(link, key.into(), filter).await?;
    Ok(scan.next_page(link, u64::MAX).await?.into_iter().flatten().next())
}
