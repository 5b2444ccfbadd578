//! Orders a batch so that a blocked client is served before a later command can take what it waits for.
//!
//! Replicas do not know about blocked clients, so a blocked pop or XREADGROUP has to be in the log at the right place.
//! Usually it *rides*: it is placed directly after the command that feeds its key. If that is not enough, the key is
//! marked until the entry is applied, and a conflicting command ends the batch. See ADR 0034.

use crate::batch::growth::GrowthInFlight;
use crate::blocking::{AwaitedKey, Waiters, awaited};
use crate::planted;
use crate::request::{Pipelined, ScriptRequest, Submission};
use crate::state::holds::Held;
use crate::state::{Core, State};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use weir_raft::Nonce;
use weir_stream::{Added, Command, Impact, Query};

/// After ending this many batches in a row without waking a client, the marks are ignored for one batch. Otherwise a
/// pipeline that never serves the blocked client would take a replication round per command.
const FUTILE_ENDS_MAX: u32 = 4;

/// Why the clients that are blocked on a key need attention until an entry is applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Mark {
    /// A rider may find nothing and block again.
    Doubtful,
    /// Something was added that a client may be woken for. Commands that could remove it must wait.
    Unserved,
    /// Which clients can be served is unknown. All commands that change the key must wait.
    Unknown,
}

/// What one command does to a key.
#[derive(Default)]
struct Feed {
    adds: Option<(Added, u64)>,
    doubtful: bool,
    replaces: bool,
}

/// The marks of the entries in flight.
#[derive(Default)]
pub(crate) struct Arranger {
    /// With the last entry that marked each key. `None` stands for all keys.
    marks: BTreeMap<Option<AwaitedKey>, (Mark, Nonce)>,
    /// Batches in a row that a mark has ended since a client was last woken.
    futile_ends: u32,
    growth: GrowthInFlight,
}

/// The entry that is being filled.
pub(crate) struct Entry<'a> {
    pub(crate) nonce: Nonce,
    /// No submission is added after this many bytes.
    pub(crate) room: usize,
    /// `false` when scripts are appended. They have run on the state at this point of the log, so clients that were
    /// woken since the start of the entry must not come between.
    pub(crate) is_start: bool,
    pub(crate) held: &'a mut Held,
}

impl Arranger {
    /// Returns the submissions of the next entry. Those that stay in `gathered` must wait for all entries in flight.
    pub(crate) fn arrange(
        &mut self,
        core: &Core,
        gathered: &mut Vec<Submission>,
        entry: Entry<'_>,
    ) -> Vec<Submission> {
        let later = self.growth.admit(core, gathered, entry.nonce);
        let arranged = self.order(core, gathered, entry);
        gathered.extend(later);
        arranged
    }

    fn order(&mut self, core: &Core, gathered: &mut Vec<Submission>, entry: Entry<'_>) -> Vec<Submission> {
        let mut locked = core.lock();
        if entry.is_start {
            self.marks.retain(|_, (_, nonce)| core.proposals.in_flight().contains(*nonce));
        }
        if !locked.waiters.any() && self.marks.is_empty() && !gathered.first().is_some_and(|one| one.woken) {
            drop(locked);
            self.futile_ends = 0;
            // Submissions are large, so hand over the buffer instead of copying them.
            gathered.retain(|one| !is_abandoned(one));
            return std::mem::replace(gathered, Vec::with_capacity(gathered.len()));
        }
        let State { machine, waiters, .. } = &mut *locked;
        let mut next: VecDeque<_> = gathered.drain(..).collect();
        let (mut arranged, mut bytes) = (Vec::with_capacity(next.len()), 0);
        // Riders that did not fit into the previous entry come first.
        let carried = next.iter().take_while(|one| one.woken).count();
        let mut riders: VecDeque<_> = next.drain(..carried).collect();
        loop {
            let woken = if entry.is_start { waiters.take_ready() } else { Vec::new() }.into_iter();
            let (held, free): (Vec<_>, Vec<_>) = woken.partition(|one| core.holds.stops(&one.command));
            entry.held.waiting.splice(..0, held);
            riders.extend(free);
            if arranged.is_empty() && !riders.is_empty() {
                self.futile_ends = 0;
            }
            if bytes > entry.room {
                break;
            }
            if riders.is_empty() && next.front().is_some_and(|one| self.stops(one)) {
                self.futile_ends += 1;
                break;
            }
            let Some(one) = riders.pop_front().or_else(|| next.pop_front()) else {
                self.futile_ends = 0;
                break;
            };
            if is_abandoned(&one) {
                if one.woken {
                    // The next client may have what this one was woken for.
                    let now_ms = machine.last_stamp_ms();
                    waiters.wake(machine, now_ms, &awaited(&one.command).collect());
                    awaited(&one.command).for_each(|key| self.mark(Some(key), Mark::Unserved, entry.nonce));
                }
                continue;
            }
            if waiters.len() > 0 || !self.marks.is_empty() {
                riders.extend(self.take_riders(waiters, &one.command, entry.nonce));
            }
            bytes += one.weight();
            arranged.push(one);
        }
        gathered.extend(riders.into_iter().chain(next));
        arranged
    }

    /// Whether `submission` must wait until the entries in flight are applied.
    fn stops(&self, submission: &Submission) -> bool {
        if self.marks.is_empty() || submission.woken || self.futile_ends >= FUTILE_ENDS_MAX {
            return false;
        }
        let mark_of = |key| self.marks.get(&key).map(|(mark, _)| *mark);
        let mut stops = false;
        submission.command.visit_impacts(&mut |key, impact| {
            let mark = match key {
                Some((database, key)) => mark_of(Some((database, key.clone()))).max(mark_of(None)),
                None => self.marks.values().map(|(mark, _)| *mark).max(),
            };
            // Busy workers send blocking commands all the time, and would end every batch.
            let removes = !matches!(impact, Impact::Adds { .. }) && submission.park.is_none();
            stops |= mark == Some(Mark::Unknown) || mark == Some(Mark::Unserved) && removes;
        });
        stops
    }

    /// Takes the blocked clients that `command` feeds, longest waiting first, and marks the keys where that may not be all.
    fn take_riders(&mut self, waiters: &mut Waiters, command: &Command, nonce: Nonce) -> Vec<Submission> {
        let feeds = self.feeds(waiters, command, nonce);
        let (mut riders, feeds_several) = (Vec::new(), feeds.len() > 1);
        for (key, feed) in feeds {
            let marked = self.marks.contains_key(&Some(key.clone()));
            if feed.replaces || feed.adds.is_some() && waiters.awaits_exact_count(&key) {
                self.mark(Some(key), Mark::Unknown, nonce);
                continue;
            }
            let Some((kind, count)) = feed.adds else { continue };
            // An earlier rider that finds nothing is first in line. For streams, a round less matters more.
            let taken = match marked && kind != Added::Entries {
                true => Vec::new(),
                false => waiters.take_for(&key, kind, count),
            };
            for rider in &taken {
                // It may take from another key than the one that it was counted for.
                let may_stray = feeds_several && awaited(&rider.command).count() > 1;
                if may_stray || feed.doubtful {
                    let mark = if may_stray { Mark::Unserved } else { Mark::Doubtful };
                    awaited(&rider.command).for_each(|key| self.mark(Some(key), mark, nonce));
                }
            }
            if marked {
                self.mark(Some(key), Mark::Unserved, nonce);
            }
            riders.extend(taken);
        }
        riders.sort_by_key(|rider| rider.ticket);
        riders
    }

    /// The sum of the command's impacts on each key that it feeds and on which clients are blocked or riding.
    fn feeds(&mut self, waiters: &Waiters, command: &Command, nonce: Nonce) -> BTreeMap<AwaitedKey, Feed> {
        let mut feeds = BTreeMap::<AwaitedKey, Feed>::new();
        command.visit_impacts(&mut |key, impact| {
            let Some((database, key)) = key else {
                feeds.values_mut().for_each(|feed| feed.doubtful = true);
                if impact == Impact::Replaces {
                    self.mark(None, Mark::Unknown, nonce);
                }
                return;
            };
            if impact == Impact::Takes && feeds.is_empty() {
                return;
            }
            let key = (database, key.clone());
            if impact == Impact::Takes {
                feeds.entry(key).and_modify(|feed| feed.doubtful = true);
            } else if waiters.has_takers(&key) || self.marks.contains_key(&Some(key.clone())) {
                let feed = feeds.entry(key).or_default();
                match (impact, feed.adds.unwrap_or((Added::Entries, 0))) {
                    (Impact::Adds { kind, count, certain }, (known, sum)) if sum == 0 || known == kind => {
                        feed.adds = Some((kind, sum.saturating_add(count)));
                        feed.doubtful |= !certain;
                    }
                    _ => feed.replaces = true,
                }
            }
        });
        feeds
    }

    fn mark(&mut self, key: Option<AwaitedKey>, mark: Mark, nonce: Nonce) {
        let known = self.marks.entry(key).or_insert((mark, nonce));
        *known = (known.0.max(mark), nonce);
    }
}

/// Whether it would deliver something to a client that has disconnected, where it would be lost or stay pending.
fn is_abandoned(submission: &Submission) -> bool {
    if planted::serves_disconnected_clients() {
        return false;
    }
    (submission.park.is_some() || submission.command.group_read().is_some())
        && submission.sender.as_ref().is_none_or(|sender| sender.is_closed())
}

/// The keys that the earlier scripts of a group have fed.
///
/// A group of scripts is one command in the log, so no blocked client can be served within it.
#[derive(Default)]
pub(crate) struct FedKeys {
    keys: BTreeSet<AwaitedKey>,
    /// A blocked client is about to move an element from one of them to a list that may be any other key.
    feeds_a_move: bool,
}

impl FedKeys {
    /// Whether `request` would miss what a blocked client is about to do, and so has to run in a later group.
    pub(crate) fn hides_a_blocked_client_from(&self, core: &Core, request: &ScriptRequest) -> bool {
        let hides_from = |query: &Query| {
            let shows_groups = matches!(
                query.inner(),
                Query::Xpending { .. }
                    | Query::XinfoStream { .. }
                    | Query::XinfoGroups { .. }
                    | Query::XinfoConsumers { .. }
            );
            let is_changed = if shows_groups { Waiters::has_takers } else { Waiters::has_pops };
            let mut keys = query.keys().map(|key| (query.database(), key.clone()));
            keys.any(|key| self.keys.contains(&key) && is_changed(&core.lock().waiters, &key))
        };
        self.feeds_a_move && request.pipelined
            || matches!(&request.task, Pipelined::Read(query) if hides_from(query))
    }

    /// Records the writes of the next script. Returns `false` if it has to run in a later group, because it may remove
    /// what an earlier script added for a blocked client.
    pub(crate) fn admit<'a>(&mut self, core: &Core, writes: impl Iterator<Item = &'a Command>) -> bool {
        let (mut fed, mut at_risk) = (Vec::new(), Vec::new());
        for command in writes {
            command.visit_impacts(&mut |key, impact| {
                let key = key.map(|(database, key)| (database, key.clone()));
                match &key {
                    _ if matches!(impact, Impact::Adds { .. }) => {}
                    Some(key) => at_risk.extend(self.keys.get(key).cloned()),
                    None => at_risk.extend(self.keys.iter().cloned()),
                }
                fed.extend(key.filter(|_| impact != Impact::Takes));
            });
        }
        for key in fed {
            if self.keys.insert(key.clone()) {
                self.feeds_a_move |= core.lock().waiters.has_moves(&key);
            }
        }
        at_risk.is_empty() || {
            let state = core.lock();
            at_risk.into_iter().all(|key| state.waiters.if_awaited(key).is_none())
        }
    }
}
