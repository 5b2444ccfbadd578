//! Orders a batch so that a blocked client is served before a later command can take the data that it waits
//! for.
//!
//! Followers do not know about blocked clients, so a blocked pop or XREADGROUP has to be in the log at the
//! right position. Usually it becomes a *rider*: it is placed directly after the command that *feeds* its
//! key, which means adds data to it. If that may not serve every client that should be served, the key is
//! *marked* until the entry is applied, and a later command that conflicts with the mark ends the batch. See
//! ADR 0034.

use crate::batch::budget_check::BudgetCheck;
use crate::batch::growth::GrowthInFlight;
use crate::blocking::{AwaitedKey, Waiter, WaiterKind, Waiters, awaited};
use crate::planted;
use crate::request::{Answer, Pipelined, ScriptRequest, Submission};
use crate::state::holds::Held;
use crate::state::{Core, State};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use weir_raft::Nonce;
use weir_stream::{Added, Command, Impact, Query};

/// After ending this many batches in a row without waking a client, the marks are ignored for one batch. Otherwise a
/// pipeline that never serves the blocked client would take a replication round per command.
const FUTILE_ENDS_MAX: u32 = 4;

/// Why a key is marked until an entry is applied. Later variants are stricter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Mark {
    /// A rider may find nothing and block again.
    Doubtful,
    /// Data was added for which a client may still be woken. Commands that could remove the data must wait.
    Unserved,
    /// Which clients can be served is unknown. All commands that change the key must wait.
    Unknown,
}

/// The combined effect of one command on one key.
#[derive(Default)]
struct Feed {
    /// The kind and number of the elements that it adds.
    adds: Option<(Added, u64)>,
    /// The added elements may not be there after the command.
    doubtful: bool,
    /// The command changes the key in a way that cannot be counted.
    replaces: bool,
}

/// Orders batches, and remembers the keys that the entries in flight have marked.
#[derive(Default)]
pub(crate) struct Arranger {
    /// Each key's mark, and the last entry that set it. The key `None` stands for all keys.
    marks: BTreeMap<Option<AwaitedKey>, (Mark, Nonce)>,
    /// How many batches in a row were ended by a mark since a client was last woken.
    futile_ends: u32,
    growth: GrowthInFlight,
    budget_check: BudgetCheck,
}

/// The entry that is being filled.
pub(crate) struct Entry<'a> {
    pub(crate) nonce: Nonce,
    /// No submission is added after this many bytes.
    pub(crate) room: usize,
    /// Whether these are the first commands of the entry. It is `false` when scripts are appended: they have
    /// already run on the state at this point of the log, so clients that were woken in the meantime must not
    /// be placed before them.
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
        let last = self.growth.admit(core, gathered, entry.nonce);
        let later = self.budget_check.admit(core, gathered, entry.nonce);
        let arranged = self.order(core, gathered, entry);
        gathered.extend(later.into_iter().chain(last));
        arranged
    }

    fn order(&mut self, core: &Core, gathered: &mut Vec<Submission>, entry: Entry<'_>) -> Vec<Submission> {
        let mut locked = core.lock();
        if entry.is_start {
            self.marks.retain(|_, (_, nonce)| core.proposals.in_flight().contains(*nonce));
        }
        if !locked.waiters.any()
            && self.marks.is_empty()
            && !gathered.first().is_some_and(|one| one.woken)
            && !gathered.iter().any(is_for_silent_node)
        {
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
            if is_abandoned(&one) || is_for_silent_node(&one) {
                if one.woken {
                    // This client cannot be served, so wake the next one for the same data.
                    let now_ms = machine.last_stamp_ms();
                    waiters.wake(machine, now_ms, &awaited(&one.command).collect());
                    awaited(&one.command).for_each(|key| self.mark(Some(key), Mark::Unserved, entry.nonce));
                }
                withdraw(core, waiters, one);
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
            // A blocking command does not count as a removal. Busy workers send them all the time, and would
            // end every batch.
            let removes = !matches!(impact, Impact::Adds { .. }) && submission.park.is_none();
            stops |= mark == Some(Mark::Unknown) || mark == Some(Mark::Unserved) && removes;
        });
        stops
    }

    /// Takes the blocked clients that `command` feeds, longest waiting first. Marks each key on which other
    /// clients may have to be served too.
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
            // On a marked key, an earlier rider may find nothing and must then stay first in line, so take no
            // more clients. Streams are an exception, because saving a replication round matters more there
            // than the order.
            let taken = match marked && kind != Added::Entries {
                true => Vec::new(),
                false => waiters.take_for(&key, kind, count),
            };
            for rider in &taken {
                // A client that is blocked on several keys may take from a different key than the one that it
                // was counted for.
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

    /// Returns the combined effect of `command` on each key that it feeds and that has blocked clients or a
    /// mark.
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

/// Whether `submission` would deliver data to a client that has disconnected. The data would be lost, or stay
/// pending.
fn is_abandoned(submission: &Submission) -> bool {
    if planted::serves_disconnected_clients() {
        return false;
    }
    (submission.park.is_some() || submission.command.group_read().is_some())
        && submission.sender.as_ref().is_none_or(|sender| sender.is_closed())
}

/// Whether the node of `submission` has gone silent since it was submitted or woken. This then also holds for the rest
/// of its call, which must not overtake it.
fn is_for_silent_node(submission: &Submission) -> bool {
    submission.sender.as_ref().is_some_and(|sender| {
        if submission.park.is_some() { sender.is_silent() } else { sender.is_withdrawn() }
    })
}

/// Disposes of a command that is left out of the batch. A woken client returns to its position, and any other has to send
/// the command again. Neither has an effect if the client has disconnected.
fn withdraw(core: &Core, waiters: &mut Waiters, submission: Submission) {
    let Submission { command, park, ticket, woken, sender, .. } = submission;
    let Some(sender) = sender else { return };
    match park {
        Some(park) if woken && core.may_propose() => {
            waiters.park_skipped(Waiter { ticket, park, sender, kind: WaiterKind::Taker(command) });
        }
        _ => sender.send(Answer::Moved),
    }
}

/// The keys that the earlier scripts of a group have fed.
///
/// A group of scripts is one command in the log, so no blocked client can be served within it.
#[derive(Default)]
pub(crate) struct FedKeys {
    keys: BTreeSet<AwaitedKey>,
    /// Whether a blocked client is about to move an element from one of these keys to another list, which
    /// could be any key.
    feeds_a_move: bool,
}

impl FedKeys {
    /// Whether `request` would not see the effect of a blocked client that is about to be served. It then has
    /// to run in a later group.
    pub(crate) fn hides_a_blocked_client_from(&self, core: &Core, request: &ScriptRequest) -> bool {
        let hides_from = |query: &Query| {
            let shows_groups = matches!(
                query.inner(),
                Query::Xpending { .. }
                    | Query::XinfoStream { .. }
                    | Query::XinfoGroups { .. }
                    | Query::XinfoConsumers { .. }
                    | Query::Delivery(_)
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory::backlog::Backlog;
    use crate::request::AnswerSender;
    use crate::request::presence::Presence;
    use std::sync::Arc;
    use tokio::sync::oneshot;
    use weir_env::time::{Duration, Instant};

    #[test]
    fn a_lapsed_lease_withdraws_the_rest_of_a_call_even_if_it_is_renewed() {
        let presence = Arc::new(Presence::default());
        let is_withdrawn = |call: &Arc<Backlog>| {
            let mut sender = AnswerSender::new(oneshot::channel().0, Some(call.clone()));
            sender.presence = Some(presence.clone());
            let mut write = Submission::internal(Command::Flush, oneshot::channel().0);
            write.sender = Some(sender);
            is_for_silent_node(&write)
        };
        let [call, retry] = [(); 2].map(|()| Arc::new(Backlog::batched(1 << 20)));
        assert!(is_withdrawn(&call));
        presence.renew(Instant::now() + Duration::from_secs(1000));
        assert!(is_withdrawn(&call) && !is_withdrawn(&retry));
    }
}
