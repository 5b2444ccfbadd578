//! Decides which blocked clients a change to a key serves.

use super::{AwaitedKey, WaiterKind, Waiters, send_reply};
use crate::planted;
use crate::request::{Park, Submission};
use bytes::Bytes;
use std::collections::BTreeSet;
use tokio::sync::oneshot;
use weir_env::time::Instant;
use weir_stream::{Added, Awaited, Command, Machine, Query, Ready, Reply, ReplyLimit};

/// Readers with the same query share a reply of at least this size. Smaller replies are built for each
/// reader.
const SHARED_BYTES_MIN: usize = 64 << 10;

/// The reply for a blocked XREAD; `None` if it keeps waiting, as it does when its key was deleted or overwritten.
fn new_entries(machine: &Machine, now_ms: u64, query: &Query, limit: ReplyLimit) -> Option<Reply> {
    let read = |limit| match machine.query_within(now_ms, query, limit) {
        weir_stream::Answer::Reply(reply) if reply.is_too_large() => Some(reply),
        weir_stream::Answer::Reply(Reply::NilArray | Reply::Error(_)) | weir_stream::Answer::Due(_) => None,
        weir_stream::Answer::Reply(reply) => Some(reply),
    };
    match read(crate::memory::INLINE_REPLY)? {
        reply if reply.is_too_large() => weir_env::in_place(|| read(limit)),
        reply => Some(reply),
    }
}

impl Waiters {
    /// Whether a pop or an XREADGROUP is blocked on `key`.
    pub(crate) fn has_takers(&self, key: &AwaitedKey) -> bool {
        self.by_key.get(key).is_some_and(|queue| queue.keys().any(Option::is_some))
    }

    /// Whether a pop is blocked on `key`.
    pub(crate) fn has_pops(&self, key: &AwaitedKey) -> bool {
        let is_pop =
            |awaited: &Option<Awaited>| matches!(awaited, Some(Awaited::Elements(_) | Awaited::Member));
        self.by_key.get(key).is_some_and(|queue| queue.keys().any(is_pop))
    }

    /// Whether a client is blocked on `key` to move its elements to another list.
    pub(crate) fn has_moves(&self, key: &AwaitedKey) -> bool {
        let queues = self.by_key.get(key).into_iter().flatten();
        let lists = queues.filter(|(awaited, _)| matches!(awaited, Some(Awaited::Elements(_))));
        lists.flat_map(|(_, tickets)| tickets).filter_map(|ticket| self.by_ticket.get(ticket)).any(|waiter| {
            matches!(&waiter.kind, WaiterKind::Taker(command) if command.keys().count() > command.awaited_keys().count())
        })
    }

    /// Whether a client waits for the list at `key` to have several elements. The list can then be non-empty
    /// although a client is blocked on it.
    pub(crate) fn awaits_exact_count(&self, key: &AwaitedKey) -> bool {
        let is_exact = |awaited: &Option<Awaited>| matches!(awaited, Some(Awaited::Elements(2..)));
        self.by_key.get(key).is_some_and(|queue| queue.keys().any(is_exact))
    }

    /// Replies to each XREAD on `key` that has entries now, and returns the number that keep waiting.
    pub(crate) fn serve_readers(&mut self, machine: &Machine, now_ms: u64, key: &AwaitedKey) -> usize {
        // The large replies built so far, so that readers with the same query share one copy.
        let mut shared: Vec<(Query, Reply)> = Vec::new();
        for ticket in self.tickets(key, &None).collect::<Vec<_>>() {
            let Some(waiter) = self.by_ticket.get(&ticket) else { continue };
            let WaiterKind::Plain { query, .. } = &waiter.kind else { continue };
            let known = shared.iter().find(|(known, _)| known == query).map(|(_, reply)| reply.clone());
            let reply = known.or_else(|| {
                let mut reply = new_entries(machine, now_ms, query, waiter.sender.reply_limit())?;
                if reply.size().payload_bytes >= SHARED_BYTES_MIN || reply.is_too_large() {
                    reply.share();
                    shared.push((query.clone(), reply.clone()));
                }
                Some(reply)
            });
            if let Some(reply) = reply
                && let Some(waiter) = self.remove(ticket)
            {
                send_reply(waiter, reply);
            }
        }
        self.tickets(key, &None).count()
    }

    /// Replies with an error to each XREADGROUP on `key` whose stream or group is gone, before it can be created again.
    pub(crate) fn fail_orphans(&mut self, machine: &Machine, now_ms: u64, key: &AwaitedKey) {
        for awaited in self.awaited_at(key) {
            if matches!(awaited, Awaited::Entries { .. } | Awaited::OrdinaryEntries(_))
                && let Ready::Gone(reply) = machine.in_database(key.0).ready(now_ms, &key.1, &awaited)
            {
                self.reply_to_each(key, awaited, &reply);
            }
        }
    }

    /// Serves or wakes the clients that are blocked on `keys`. Returns whether any woken client has yet to be
    /// proposed.
    ///
    /// It wakes as many clients as there are entries or elements, so that a burst is delivered in one log
    /// entry.
    pub(crate) fn wake(&mut self, machine: &Machine, now_ms: u64, keys: &BTreeSet<AwaitedKey>) -> bool {
        for key in keys {
            self.serve_readers(machine, now_ms, key);
            for awaited in self.awaited_at(key) {
                match machine.in_database(key.0).ready(now_ms, &key.1, &awaited) {
                    Ready::Nothing => self.watch_retries(machine, key, &awaited),
                    Ready::For(count) => {
                        let (except, until_ms) = machine.passed_over(now_ms, key.0, &key.1, &awaited).unzip();
                        let woken = self.take_first(key, awaited.clone(), count, |_| 1, except);
                        self.ready.extend(woken);
                        if let Some(until_ms) = until_ms.filter(|_| self.by_key.contains_key(key)) {
                            self.retries.insert(key, until_ms);
                        }
                    }
                    Ready::Gone(reply) => self.reply_to_each(key, awaited.clone(), &reply),
                }
                self.wake_for_job_aside(machine, key, &awaited);
            }
        }
        !self.ready.is_empty()
    }

    /// Wakes the longest-waiting take that may know the task of a job that is set aside. Applying it wakes the next one.
    fn wake_for_job_aside(&mut self, machine: &Machine, key: &AwaitedKey, awaited: &Awaited) {
        let queue = Some(awaited.clone());
        loop {
            let takes =
                self.tickets(key, &queue).filter_map(|ticket| match &self.by_ticket.get(&ticket)?.kind {
                    WaiterKind::Taker(command) => Some((ticket, command)),
                    WaiterKind::Plain { .. } => None,
                });
            let Some(ticket) = machine.first_with_job_aside((key.0, &key.1), awaited, takes) else { return };
            if !self.skip_if_silent(ticket)
                && let Some(woken) = self.resubmit(ticket)
            {
                return self.ready.push(woken);
            }
        }
    }

    /// Takes the clients that `count` new elements in `key` will serve. Every consumer group of a stream
    /// receives all of them.
    pub(crate) fn take_for(&mut self, key: &AwaitedKey, kind: Added, count: u64) -> Vec<Submission> {
        let served = self.awaited_at(key).into_iter().filter(|awaited| awaited.is_served_by(kind));
        served.flat_map(|awaited| self.take_first(key, awaited, count, Command::demand, None)).collect()
    }

    /// Takes the longest-waiting clients until their total `demand` reaches `supply`. Skips the consumer
    /// named `except`, and the clients of silent nodes.
    fn take_first(
        &mut self,
        key: &AwaitedKey,
        awaited: Awaited,
        mut supply: u64,
        demand: fn(&Command) -> u64,
        except: Option<&Bytes>,
    ) -> Vec<Submission> {
        let (awaited, mut taken) = (Some(awaited), Vec::new());
        while supply > 0 {
            let is_wanted = |ticket: &u64| {
                except.is_none() || self.group_read(*ticket).map(|read| &read.consumer) != except
            };
            let Some(ticket) = self.tickets(key, &awaited).find(is_wanted) else { break };
            if self.skip_if_silent(ticket) {
                continue;
            }
            if let Some(submission) = self.resubmit(ticket) {
                supply = supply.saturating_sub(demand(&submission.command));
                if planted::pops_twice() {
                    taken.push(Submission::internal(submission.command.clone(), oneshot::channel().0));
                }
                taken.push(submission);
            }
        }
        taken
    }

    fn reply_to_each(&mut self, key: &AwaitedKey, awaited: Awaited, reply: &Reply) {
        let tickets: Vec<u64> = self.tickets(key, &Some(awaited)).collect();
        for ticket in tickets {
            if !self.is_confirmed(ticket) {
                if self.skip_if_silent(ticket) {
                    continue;
                }
                // This replica may be a deposed leader, and the error may be out of date. Propose the
                // command, so that the log decides.
                let again = self.resubmit(ticket);
                self.ready.extend(again);
            } else if let Some(waiter) = self.remove(ticket) {
                send_reply(waiter, reply.clone());
            }
        }
    }

    fn awaited_at(&self, key: &AwaitedKey) -> Vec<Awaited> {
        self.by_key.get(key).into_iter().flat_map(|queue| queue.keys().flatten().cloned()).collect()
    }

    fn tickets(&self, key: &AwaitedKey, awaited: &Option<Awaited>) -> impl Iterator<Item = u64> {
        self.by_key.get(key).and_then(|queue| queue.get(awaited)).into_iter().flatten().copied()
    }

    /// Unblocks a client so that its command is proposed again. `None` if it has disconnected.
    fn resubmit(&mut self, ticket: u64) -> Option<Submission> {
        let waiter = self.remove(ticket)?;
        let WaiterKind::Taker(command) = waiter.kind else { return None };
        if planted::client_has_disconnected(waiter.sender.is_closed()) {
            return None;
        }
        let command = planted::woken_command(command);
        let park = Park { deadline: planted::woken_deadline(waiter.park.deadline), ..waiter.park };
        Some(Submission {
            bytes: weir_command::cost::weight(&command),
            command: command.woken(),
            park: Some(park),
            ticket,
            woken: true,
            sender: Some(waiter.sender),
            charge: None,
            since: Instant::now(),
        })
    }
}
