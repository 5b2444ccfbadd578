//! Restores small backups with `WEIR LOAD`, as the CLI does. It abandons some and runs them again.

use std::time::Duration;

use bytes::Bytes;
use rand::Rng;
use tokio::time::sleep;
use weir_checker::reply::{Fate, is_passing};
use weir_resp::Value;
use weir_stream::{
    AddId, Command, GroupChange, GroupReadId, GroupStart, Machine, Query, Reply, Stamp, Xadd, Xreadgroup,
    key_slot,
    transfer::{SlotSet, encode},
};

use super::{Worker, client::ErrorReply, words};
use crate::invariants::{Evidence, restores_are_exact};

/// Small enough that a stream spans several steps.
const CHUNK_WEIGHT: usize = 3000;

/// Two streams with pending entries, in one slot.
struct Backup {
    tag: String,
    machine: Machine,
}

pub(super) async fn run(mut me: Worker) {
    let (mut restored, mut shard) = (Vec::new(), 0);
    'work: while me.again().await {
        let backup = Backup::new(format!("{{r{}}}", restored.len()), me.client.rng().random_range(1..12));
        loop {
            let id = me.stage.recorder.token();
            let done = load(&mut me, &backup, shard, id).await;
            end(&mut me, shard, id).await;
            match done {
                Some(true) => break,
                Some(false) if !me.again().await => break 'work,
                Some(false) => {}
                None => shard = (shard + 1) % me.stage.shards,
            }
            if shard == 0 && !me.again().await {
                break 'work;
            }
        }
        verify(&mut me, &backup, true).await;
        me.stage.recorder.count_events("restores", 1);
        restored.push(backup);
    }
    for backup in &restored {
        verify(&mut me, backup, true).await;
    }
}

/// Returns whether the load was completed, or `None` if the shard cannot take the backup now.
async fn load(me: &mut Worker, backup: &Backup, shard: u32, id: u64) -> Option<bool> {
    let mut sequence = 0..;
    let mut step = |verb: &str, args: &[&str]| {
        let numbers = [u64::from(shard), id, sequence.next().unwrap_or(0)].map(|number| number.to_string());
        [words(&["WEIR", "LOAD", verb]), numbers.to_vec(), words(args)].concat()
    };
    let Value::Array(bounds) = request(me, step("OPEN", &[]), None).await.ok()? else { return None };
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
            return Some(false);
        }
        // The CLI repeats a step whose reply it has missed.
        for _ in 0..1 + u32::from(me.client.rng().random_ratio(1, 6)) {
            if let Err(error) = request(me, command.clone(), payload.clone()).await {
                me.stage
                    .recorder
                    .violation(restores_are_exact::NAME, format!("{}: {error}", command.join(" ")));
                return Some(true);
            }
        }
    }
    Some(true)
}

/// Ends a load, whether or not it was opened.
pub(super) async fn end(me: &mut Worker, shard: u32, id: u64) {
    let command = words(&["WEIR", "LOAD", "END", &shard.to_string(), &id.to_string()]);
    if let Err(error) = request(me, command, None).await {
        me.stage.recorder.violation("errors_are_expected", format!("WEIR LOAD END: {error}"));
    }
}

/// Repeats a command until it has a final reply.
pub(super) async fn request(
    me: &mut Worker,
    command: Vec<String>,
    payload: Option<Vec<u8>>,
) -> Result<Value, ErrorReply> {
    let args: Vec<Vec<u8>> = command.iter().map(|word| word.clone().into_bytes()).chain(payload).collect();
    loop {
        let fate = me.client.attempt("load", &args).await;
        me.stage.trace.line(&me.name, format_args!("{} > {fate:?}", command.join(" ")));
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
            Reply::Dump(dump) => dump.payload(),
            other => panic!("the backup lacks {key}: {other:?}"),
        };
        (words(&["DUMP", &key]), wanted)
    });
    for (command, wanted) in dumps.into_iter().chain([(words(&["GET", &backup.counter()]), b"1".to_vec())]) {
        let checked =
            me.client.insist(&backup.tag, &command).await.map_err(Evidence::from).and_then(|found| {
                restores_are_exact::check(
                    &command,
                    found.bytes().map(|bytes| &bytes[..]),
                    restored.then_some(&wanted),
                )
            });
        if let Err(text) = checked {
            me.stage.recorder.violation(restores_are_exact::NAME, text);
        }
    }
}

impl Backup {
    fn new(tag: String, entries: usize) -> Backup {
        let mut backup = Backup { tag, machine: Machine::new() };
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

    fn streams(&self) -> [String; 2] {
        ["a", "b"].map(|name| format!("{}{name}", self.tag))
    }

    fn counter(&self) -> String {
        format!("{}count", self.tag)
    }
}
