//! Restores small backups with `WEIR LOAD`, as the CLI does. It abandons some and runs them again.

use std::time::Duration;

use bytes::Bytes;
use rand::RngExt;
use tokio::time::{Instant, sleep};
use weir_checker::reply::{Fate, is_passing};
use weir_resp::Value;
use weir_stream::{
    AddId, Command, ExpireWhen, GroupChange, GroupReadId, GroupStart, Machine, Query, Reply, Rules, Stamp,
    Xadd, Xreadgroup,
    delivery::{DeliveryCommand, JobRelation, RecordCommand, Xsubmit},
    dump::contents,
    key_slot,
    transfer::{LOAD_IDLE_MS_MAX, SlotSet, encode},
};

use super::{Worker, client::ErrorReply, words};
use crate::invariants::{Evidence, restores_are_exact};

/// Small enough that a stream spans several steps.
const CHUNK_WEIGHT: usize = 3000;

/// Returns the effective ID, state and note of each job of a backup, or nil if there are none.
const READ_RECORDS: &str = "local jobs = {} \
    for _, job in ipairs(redis.call('XJOB', KEYS[1], 'NOTES', 'IDS', 4, 'a', 'b', 'c', 'd')) do \
    if job then jobs[#jobs + 1] = job[2] .. ' ' .. job[6] .. ' ' .. job[#job][2] end end \
    return jobs[1] and table.concat(jobs, ', ')";
const RECORDS: &str = "a waiting a, a waiting a, c scheduled c, d blocked d";

/// How an attempt to restore a backup has ended.
enum Attempt {
    Completed,
    Abandoned,
    /// An outage has outlasted the load. Its last step may have been applied.
    Lapsed,
}

/// Two streams with pending entries, and possibly one with job records, in one slot.
struct Backup {
    tag: String,
    machine: Machine,
    /// The stream with job records.
    jobs: Option<String>,
}

pub(super) async fn run(mut me: Worker) {
    let (mut restored, mut shard, mut lapsed) = (Vec::new(), 0, 0);
    let mut late_opens = Vec::new();
    me.stage.reports.borrow_mut().restorers += 1;
    'work: while me.again().await {
        let tag = format!("{{r{}}}", restored.len() + lapsed);
        let mut backup = Backup::new(tag, me.client.rng().random_range(1..12));
        // XJOB fails until the cluster has a format level with records.
        if me.client.insist(&backup.tag, &words(&["XJOB", &backup.tag, "IDS", "1", "a"])).await.is_ok() {
            backup.add_records();
        }
        loop {
            let id = me.stage.recorder.token();
            let done = load(&mut me, &backup, (shard, id), &mut late_opens).await;
            end(&mut me, shard, id).await;
            match done {
                Some(Attempt::Completed) => break,
                Some(Attempt::Abandoned) if !me.again().await => break 'work,
                Some(Attempt::Abandoned) => {}
                Some(Attempt::Lapsed) => {
                    lapsed += 1;
                    continue 'work;
                }
                None => shard = (shard + 1) % me.stage.shards,
            }
            if shard == 0 && !me.again().await {
                break 'work;
            }
        }
        verify(&mut me, &backup, true).await;
        me.stage.recorder.count_events("restores", 1);
        me.stage.recorder.count_events("restores with records", u64::from(backup.jobs.is_some()));
        restored.push(backup);
    }
    // A shard remembers only its last few loads, so an OPEN that a cut has held back can reopen an older one. Dead letters
    // would wait until that has lapsed.
    for (shard, id) in late_opens {
        end(&mut me, shard, id).await;
    }
    me.stage.reports.borrow_mut().restorers -= 1;
    for backup in &restored {
        verify(&mut me, backup, true).await;
    }
}

/// Whether the server may have ended a load whose last step was sent at `renewed`.
pub(super) fn may_have_lapsed(renewed: Instant) -> bool {
    renewed.elapsed() >= Duration::from_millis(LOAD_IDLE_MS_MAX)
}

/// Returns `None` if the shard cannot take the backup now. Adds the load to `late_opens` if an OPEN may still arrive.
async fn load(
    me: &mut Worker,
    backup: &Backup,
    (shard, id): (u32, u64),
    late_opens: &mut Vec<(u32, u64)>,
) -> Option<Attempt> {
    let (mut sequence, mut renewed) = (0.., Instant::now());
    let mut step = |verb: &str, args: &[&str]| {
        let numbers = [u64::from(shard), id, sequence.next().unwrap_or(0)].map(|number| number.to_string());
        [words(&["WEIR", "LOAD", verb]), numbers.to_vec(), words(args)].concat()
    };
    let opened = request_with(me, step("OPEN", &[]), None, || late_opens.push((shard, id))).await;
    let Value::Array(bounds) = opened.ok()? else { return None };
    let bounds = bounds.iter().map(|bound| Reply::Int(if let Value::Int(slot) = bound { *slot } else { -1 }));
    SlotSet::from_reply(&Reply::Array(bounds.collect()))
        .filter(|slots| slots.contains(key_slot(backup.tag.as_bytes())))?;
    let keys = backup.machine.slice(&SlotSet::all());
    let mut steps: Vec<_> = keys
        .chunks(CHUNK_WEIGHT)
        .map(|chunk| (step("STAGE", &[]), Some(encode(&chunk.expect("the backup is in memory")))))
        .collect();
    let staging = steps.len();
    steps.push((step("MERGE", &[]), None));
    steps.push((step("RUN", &["*", "2", "INCR", &backup.counter()]), None));
    for (at, (command, payload)) in steps.into_iter().enumerate() {
        if at <= staging && me.client.rng().random_ratio(1, 20) {
            verify(me, backup, false).await;
            return Some(Attempt::Abandoned);
        }
        let sent = Instant::now();
        // The CLI repeats a step whose reply it has missed.
        for _ in 0..1 + u32::from(me.client.rng().random_ratio(1, 6)) {
            if let Err(error) = request(me, command.clone(), payload.clone()).await {
                if error.0.contains("stalled for a minute") && may_have_lapsed(renewed) {
                    return Some(Attempt::Lapsed);
                }
                me.stage
                    .recorder
                    .violation(restores_are_exact::NAME, format!("{}: {error}", command.join(" ")));
                return Some(Attempt::Completed);
            }
        }
        renewed = sent;
    }
    Some(Attempt::Completed)
}

/// Ends a load, whether or not it was opened.
pub(super) async fn end(me: &mut Worker, shard: u32, id: u64) {
    let command = words(&["WEIR", "LOAD", "END", &shard.to_string(), &id.to_string()]);
    // A reshard may have removed the shard, and its loads with it.
    let is_removed = |error: &ErrorReply| error.0.starts_with(&format!("ERR there is no shard {shard}:"));
    if let Err(error) = request(me, command, None).await
        && !is_removed(&error)
    {
        me.stage.recorder.violation("errors_are_expected", format!("WEIR LOAD END: {error}"));
    }
}

/// Repeats a command until it has a final reply.
pub(super) async fn request(
    me: &mut Worker,
    command: Vec<String>,
    payload: Option<Vec<u8>>,
) -> Result<Value, ErrorReply> {
    request_with(me, command, payload, || ()).await
}

/// The same, but calls `on_unknown` for each attempt that got no reply.
async fn request_with(
    me: &mut Worker,
    command: Vec<String>,
    payload: Option<Vec<u8>>,
    mut on_unknown: impl FnMut(),
) -> Result<Value, ErrorReply> {
    let args: Vec<Vec<u8>> = command.iter().map(|word| word.clone().into_bytes()).chain(payload).collect();
    loop {
        let fate = me.client.attempt("load", &args).await;
        me.stage.trace.line(&me.name, format_args!("{} > {fate:?}", command.join(" ")));
        if matches!(fate, Fate::Unknown(_)) {
            on_unknown();
        }
        match fate {
            Fate::Done(value) => return Ok(value),
            Fate::Refused(error) if !is_passing(&error) => return Err(ErrorReply(error)),
            _ => sleep(Duration::from_millis(20)).await,
        }
    }
}

async fn verify(me: &mut Worker, backup: &Backup, restored: bool) {
    let dumps = backup.streams().map(|key| {
        let wanted = match backup.machine.query_as_logged(0, &Query::Dump { key: key.clone().into() }) {
            Reply::Dump(dump) => contents(&dump.payload()).expect("a valid payload"),
            other => panic!("the backup lacks {key}: {other:?}"),
        };
        (words(&["DUMP", &key]), wanted)
    });
    let counter = (words(&["GET", &backup.counter()]), b"1".to_vec());
    // DUMP omits records.
    let records = backup
        .jobs
        .as_deref()
        .map(|key| (words(&["EVAL", READ_RECORDS, "1", key]), RECORDS.as_bytes().to_vec()));
    for (command, wanted) in dumps.into_iter().chain([counter]).chain(records) {
        let checked =
            me.client.insist(&backup.tag, &command).await.map_err(Evidence::from).and_then(|found| {
                // The leader may have merged the blocks of an idle stream.
                let found = found.bytes().map(|bytes| contents(bytes).unwrap_or_else(|_| bytes.to_vec()));
                restores_are_exact::check(&command, found.as_deref(), restored.then_some(&wanted))
            });
        if let Err(text) = checked {
            me.stage.recorder.violation(restores_are_exact::NAME, text);
        }
    }
}

impl Backup {
    fn new(tag: String, entries: usize) -> Backup {
        let mut backup = Backup { tag, machine: Machine::new(), jobs: None };
        let mut commands = vec![Command::SetOwnedSlots { ranges: SlotSet::all().ranges().to_vec() }];
        for key in backup.streams().map(Bytes::from) {
            let fields = vec![key.clone(), vec![b'v'; 1000].into()];
            let add = Xadd { key: key.clone(), no_mkstream: false, trim: None, id: AddId::Auto, fields };
            commands.extend(vec![Command::Xadd(add); entries]);
            let (group, consumer) = (Bytes::from("g"), Bytes::from("c"));
            let at = GroupStart::Id(weir_stream::EntryId::MIN);
            let change = GroupChange::Create { at, mkstream: false, entries_read: None };
            commands.push(Command::Xgroup { key: key.clone(), group: group.clone(), change });
            let keys = vec![(key, GroupReadId::New)];
            commands.push(Command::Xreadgroup(Xreadgroup {
                group,
                consumer,
                count: Some(3),
                noack: false,
                keys,
                woken: false,
            }));
        }
        for command in commands {
            backup.machine.apply(Stamp { now_ms: 1000 }, &command, false);
        }
        backup
    }

    /// Adds a unique job, an alias of it, a delayed job and a dependent one.
    fn add_records(&mut self) {
        const YEAR_2100_MS: i64 = 4_102_444_800_000;
        let (key, stamp) = (format!("{}jobs", self.tag), Stamp { now_ms: 1000 });
        self.machine.apply(stamp, &Command::switch_rules(Rules::NEWEST), false);
        for (id, when, relation) in [
            ("a", None, Some(JobRelation::Unique("name".into()))),
            ("b", None, Some(JobRelation::Unique("name".into()))),
            ("c", Some(ExpireWhen::At(YEAR_2100_MS)), None),
            ("d", None, Some(JobRelation::After(vec!["b".into(), "c".into()]))),
        ] {
            let command = RecordCommand::Submit(Xsubmit {
                group: "g".into(),
                id: id.into(),
                when,
                expire_ms: None,
                relation,
                notes: vec![("name".into(), id.into())],
                fields: vec!["data".into(), vec![b'v'; 1000].into()],
            });
            let submit = DeliveryCommand::Records { key: key.clone().into(), command };
            self.machine.apply(stamp, &Command::Delivery(Box::new(submit)), false);
        }
        self.jobs = Some(key);
    }

    fn streams(&self) -> [String; 2] {
        ["a", "b"].map(|name| format!("{}{name}", self.tag))
    }

    fn counter(&self) -> String {
        format!("{}count", self.tag)
    }
}
