//! The leader's task that reads exhausted entries, from disk if necessary, and proposes their move.
//!
//! It is separate from the sweeper so that a slow read does not delay timers.

use crate::payloads;
use crate::request::{Answer, Submission, submit};
use crate::state::Core;
use bytes::Bytes;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::mpsc;
use weir_env::in_place;
use weir_env::time::{Duration, Instant, sleep};
use weir_stream::{Database, Key, Reply};

/// The most groups whose entries are in flight at once.
const GROUPS_MAX: usize = 32;
/// With more exhausted entries, listing their groups may take milliseconds.
const SCANNED_INLINE_MAX: u64 = 4096;
/// How long a group is left alone after a failure.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// How often other groups are looked for while some are failing.
const CHECK_EVERY: Duration = Duration::from_millis(100);
const WARN_EVERY: Duration = Duration::from_secs(60);
/// The most bytes of a name in a log line.
const NAME_SHOWN_MAX: usize = 128;

/// Database, stream and group.
type Source = (Database, Key, Bytes);

pub(crate) async fn run(core: Arc<Core>, writes: mpsc::WeakUnboundedSender<Submission>) {
    let mut failed: BTreeMap<Source, Instant> = BTreeMap::new();
    let mut warned: Option<Instant> = None;
    while writes.upgrade().is_some() {
        failed.retain(|_, at| at.elapsed() < RETRY_AFTER);
        let Some(sources) = core.serving().then(|| due_sources(&core, &failed)).flatten() else {
            core.letter_alarm.wait(0).await;
            continue;
        };
        let mut progressed = false;
        for round in sources.chunks(GROUPS_MAX).take_while(|_| core.serving()) {
            let results = join_all(round.iter().map(|source| move_letters(&core, &writes, source))).await;
            for (source, result) in round.iter().zip(results) {
                progressed |= result.is_ok();
                let Err(cause) = result else { continue };
                core.metrics.dead_letter_failures.inc();
                if warned.is_none_or(|at| at.elapsed() > WARN_EVERY) {
                    warned = Some(Instant::now());
                    warn(source, &cause);
                }
                failed.insert(source.clone(), Instant::now());
            }
            // A failure involves no waiting.
            tokio::task::yield_now().await;
        }
        if !progressed {
            sleep(CHECK_EVERY).await;
        }
    }
}

/// The groups of one pass. `None`, with the alarm set, if no group has exhausted entries to move.
fn due_sources(core: &Core, failed: &BTreeMap<Source, Instant>) -> Option<Vec<Source>> {
    let state = core.lock();
    if !state.machine.has_letters() {
        core.letter_alarm.set(None);
        return None;
    }
    let machine = state.machine.clone();
    drop(state);
    let many = machine.stats().exhausted > SCANNED_INLINE_MAX;
    let scan = move || {
        let all = machine
            .groups_with_letters()
            .map(|(database, key, group)| (database, key.clone(), group.clone()));
        let is_held = |(database, key, _): &Source| core.holds.stops_stream(database.slot_of(key), key);
        all.filter(|source| !failed.contains_key(source) && !is_held(source)).collect()
    };
    Some(if many { in_place(scan) } else { scan() })
}

/// Succeeds too if the entries were acknowledged or their slot has left meanwhile.
async fn move_letters(
    core: &Core,
    writes: &mpsc::WeakUnboundedSender<Submission>,
    (database, key, group): &Source,
) -> Result<(), String> {
    // The leader's own proposals pass none of the checks that a client's writes do.
    if core.space_low() {
        return Err("the disk is full".into());
    }
    if core.payloads.cache.exceeds_maxmemory(core.payloads.can_evict()) {
        return Err("the data exceeds maxmemory".into());
    }
    let due = core.lock().machine.in_database(*database).due_letters(key, group)?;
    let Some((letters, reply)) = due else { return Ok(()) };
    let read = match payloads::complete(Answer::Reply { reply, index: 0 }) {
        Ok(answer) => Some(answer),
        Err(from_disk) => from_disk.await.ok(),
    };
    let command = match read {
        Some(Answer::Reply { reply: Reply::Entries(entries), .. }) => letters.into_command(&entries),
        _ => return Err("the entries cannot be read from disk".into()),
    };
    match core.holds.unless_stopped(command, |command| submit(writes, command)).await.flatten() {
        Some(Answer::Reply { reply: Reply::Int(moved), .. }) => {
            core.metrics.dead_letters.add(moved.unsigned_abs())
        }
        Some(Answer::OutOfSpace) => return Err("the disk is full".into()),
        Some(Answer::TooLarge) => return Err("an entry is too large for one log entry".into()),
        // The state or the leader has changed, or a script holds a stream. The next round shows which.
        _ => sleep(CHECK_EVERY).await,
    }
    Ok(())
}

fn warn((database, key, group): &Source, cause: &str) {
    let shown = |name: &[u8]| name[..name.len().min(NAME_SHOWN_MAX)].escape_ascii().to_string();
    let (stream, group) = (shown(key), shown(group));
    tracing::warn!(%database, stream, group, cause, "cannot move entries to the dead-letter stream; they stay pending");
}
