//! Collects what the stream, its groups and their dead-letter streams know of a job.

use super::{DeadLetter, InGroup, Job};
use crate::link::{self, Link};
use crate::progress::LateMeter;
use crate::repair::target::Target;
use crate::terminal::{first_line, note};
use anyhow::{Result, ensure};
use bytes::Bytes;
use indicatif::HumanCount;
use weir_admin::Name;
use weir_admin::dlq::{Connection, Filter, Letter, Scan, default_key};
use weir_admin::repair::{Flow, JobState, KeyQuery, Settings, Timer};
use weir_client::{Entry, StreamInfo};
use weir_resp::ErrorKind;
use weir_types::EntryId;

/// The most groups that are shown if none is named.
const GROUPS_MAX: usize = 50;

/// The job of a waiting timer. The worker libraries put a prefix before the IDs that programs choose.
pub(super) async fn scheduled(target: &mut Target, name: &Name) -> Result<Option<Job>> {
    for prefix in ["", "job:", "schedule:"] {
        let token = Name([prefix.as_bytes(), &name.0[..]].concat());
        if let Some(timer) = Timer::find(&mut target.link, &target.stream, &token).await? {
            let (stream, due_ms) = (target.stream.clone(), Some(timer.due_ms));
            return Ok(Some(Job {
                stream,
                id: timer.token,
                due_ms,
                groups: Vec::new(),
                fields: timer.fields,
            }));
        }
    }
    Ok(None)
}

/// The job that was added as `id`, or whose dead letter has that ID.
pub(super) async fn added(target: &mut Target, group: Option<&Name>, id: EntryId) -> Result<Job> {
    let stream = target.stream.clone();
    let only = Filter { ids: Some([id].into()), ..Filter::default() };
    if group.is_none()
        && let Some(letter) = first_letter(&mut target.link, &stream, only, |_| true).await?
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
    let mut group = InGroup::new(letter.group[..].into(), JobState::default(), 0);
    group.record(key, letter);
    Job {
        stream: letter.stream[..].into(),
        id: letter.source_id.to_string().as_bytes().into(),
        due_ms: None,
        groups: vec![group],
        fields: letter.payload().to_vec(),
    }
}

async fn add_group(job: &mut Job, target: &mut Target, group: Name, id: EntryId) -> Result<()> {
    let policy = target.policy(&group).await?;
    let state = JobState::read(&mut target.link, &target.stream, &group, id).await?;
    let mut found = InGroup::new(group, state, policy.max_deliver);
    match &*found.job.state {
        "waiting" | "retrying" => found.held_by = held_by(target, &found, id).await?,
        "dead" | "finished" | "gone" => {
            // The default stream can hold letters from before the policy named another.
            let mut keys = Vec::from_iter(policy.dead_letter);
            keys.push(Name(default_key(&target.stream.0)));
            keys.dedup();
            for key in keys {
                match dead_letter(target, &key, &found.group, id).await {
                    Ok(Some(letter)) => {
                        job.fields = letter.payload().to_vec();
                        found.record(key, &letter);
                        break;
                    }
                    Ok(None) if found.job.state == "gone" => {
                        note_letter(target, &key, &found.group, id).await?
                    }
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
    if let Some(letter) = first_letter(&mut target.link, key, only, |_| true).await? {
        let show = target.suggestion("job", &[key], &id.to_string());
        note(&format!(
            "Note: {id} is the ID of the dead letter of job {}. To see it, run `{show}`.",
            letter.source_id
        ));
    }
    Ok(())
}

impl InGroup {
    fn new(group: Name, job: JobState, max_deliver: u64) -> InGroup {
        InGroup { group, blocks_key: job.state == "dead", job, max_deliver, held_by: None, dead_letter: None }
    }

    fn record(&mut self, key: Name, letter: &Letter) {
        let reason = first_line(&letter.reason);
        // The Rust worker gives its error text as the reason.
        let error = letter.error().or_else(|| (letter.reason != reason).then_some(&letter.reason));
        self.job.error = error.map(|text| String::from_utf8_lossy(text).into_owned());
        self.job.state = "dead".to_owned();
        self.job.attempt = JobState::attempts(letter.deliveries);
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

/// A letter is younger than its job, so the search starts at the job's time. The older letters come last, because the
/// producer may have chosen an ID that is not a time.
async fn dead_letter(target: &mut Target, key: &Name, group: &Name, id: EntryId) -> Result<Option<Letter>> {
    let origin =
        Filter { stream: Some((&target.stream).into()), group: Some(group.into()), ..Filter::default() };
    let added = Some(EntryId::new(id.ms, 0));
    for filter in [Filter { first: added, ..origin.clone() }, Filter { last: added, ..origin }] {
        if let Some(letter) =
            first_letter(&mut target.link, key, filter, |letter| letter.source_id == id).await?
        {
            return Ok(Some(letter));
        }
    }
    Ok(None)
}

async fn first_letter(
    link: &mut Link,
    key: &Name,
    filter: Filter,
    is_wanted: impl Fn(&Letter) -> bool,
) -> Result<Option<Letter>> {
    let (mut scan, mut meter) = (Scan::start(link, key.into(), filter).await?, LateMeter::new());
    while let Some(page) = scan.next_page(link, u64::MAX).await? {
        if let Some(letter) = page.into_iter().find(&is_wanted) {
            return Ok(Some(letter));
        }
        meter.say(&format!("searched {} dead letters in {key}", HumanCount(scan.examined)));
    }
    Ok(None)
}
