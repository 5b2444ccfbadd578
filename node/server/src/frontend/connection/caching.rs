//! Tracks the keys that a connection reads, and sends its invalidations.

use super::pipeline::in_flight::ShardRequest;
use super::{Connection, OUTPUT_PAUSE_BYTES};
use crate::client::inbox::{Delivery, Invalidation};
use crate::routing::router::Access;
use crate::tracking::cache::Ticket;
use weir_resp::Proto;
use weir_script::{Runnable, Step};
use weir_stream::{Command, Element, Op, Query, Reply};

impl Connection {
    /// CLIENT CACHING applies to the next command other than CLIENT, or to the transaction that it starts.
    pub(super) fn advance_caching(&mut self, command: &str) {
        if let Some(cache) = &mut self.session.cache
            && self.session.transaction.is_none()
            && command != "client"
        {
            cache.opts_current = std::mem::take(&mut cache.opts_next);
        }
    }

    /// Call this before `request` is submitted.
    pub(super) fn track(&mut self, request: &ShardRequest) -> Option<Box<Ticket>> {
        let cache = self.session.cache.as_mut()?;
        // With NOLOOP, invalidations wait for the writes of a ticket, so it must not have one that blocks.
        let mut ticket = ticket_for(request, request.park().is_none());
        ticket.runs_at_leader = request.access() != Access::FollowerRead;
        let max = self.node.settings.tracking_table_max_keys.size();
        for evicted in cache.begin(&mut ticket, max) {
            self.invalidate(Invalidation::Key(evicted));
        }
        Some(ticket.into())
    }

    /// Call this after the command's reply.
    pub(super) fn end_tracked(&mut self, ticket: Ticket) {
        let Some(cache) = &mut self.session.cache else { return };
        for key in cache.end(ticket) {
            self.invalidate(Invalidation::Key(key));
        }
    }

    pub(super) fn send_invalidations(&mut self) -> bool {
        let mut any = false;
        while let Some(cache) = &mut self.session.cache
            && (self.output.len() < OUTPUT_PAUSE_BYTES || cache.options.redirect.is_some())
            && let Some(invalidation) = cache.next_invalidation()
        {
            any = true;
            if let Invalidation::Key(key) = &invalidation
                && cache.options.broadcast
                && !self.node.acl.get(&self.session.user.name).is_some_and(|user| user.may_read_key(key))
            {
                continue;
            }
            self.invalidate(invalidation);
        }
        any
    }

    /// RESP2 can carry an invalidation only on another connection, and only while that is subscribed.
    fn invalidate(&mut self, invalidation: Invalidation) {
        let Some(cache) = &mut self.session.cache else { return };
        let push = match cache.options.redirect.map(|id| (id, self.node.clients.get(id.cast_unsigned()))) {
            None => invalidation.reply(Proto::Resp3),
            Some((_, Some(target))) => {
                let state = target.state();
                let proto = if state.proto == 3 { Proto::Resp3 } else { Proto::Resp2 };
                if proto == Proto::Resp3 || state.subscriptions != [0; 3] {
                    let max = self.node.settings.pubsub_output_buffer_limit.size();
                    target.deliver(Delivery::Invalidation(invalidation, proto), max);
                }
                return;
            }
            Some(_) if cache.redirect_is_broken && self.output.len() >= OUTPUT_PAUSE_BYTES => return,
            Some((id, None)) => {
                cache.redirect_is_broken = true;
                Reply::Push(vec![Reply::Bulk("tracking-redir-broken".into()), Reply::Int(id)])
            }
        };
        if self.session.proto == Proto::Resp3 {
            self.output.push(&push, Proto::Resp3);
        }
    }
}

/// A script counts as a read of the keys that it declares.
fn ticket_for(request: &ShardRequest, with_writes: bool) -> Ticket {
    let mut ticket = Ticket::default();
    let (reads, writes) = (&mut ticket.reads, &mut ticket.writes);
    match request {
        ShardRequest::Read(query, ..) if matches!(query.inner(), Query::Versions { .. }) => {}
        ShardRequest::Read(query, ..) => reads.extend(query.keys().cloned()),
        ShardRequest::Write(command, _) => command.walk(&mut |element, _| match element {
            Element::Query(query) => reads.extend(query.keys().cloned()),
            // The keys of a wrapper include those that its transaction only reads.
            Element::Command(Command::Exec(_) | Command::ExecWatched { .. }) => {}
            Element::Command(Command::Checked { .. } | Command::InDatabase { .. }) => {}
            Element::Command(command) if with_writes => writes.extend(command.keys().cloned()),
            _ => {}
        }),
        ShardRequest::Script(Runnable::Script(script), _) => reads.extend_from_slice(&script.keys),
        ShardRequest::Script(Runnable::Exec(exec), _) => exec.steps.iter().for_each(|step| match step {
            Step::Op(Op::Query(query)) => reads.extend(query.keys().cloned()),
            Step::Script(script) => reads.extend_from_slice(&script.keys),
            Step::Op(_) | Step::Check(_) => {}
        }),
    }
    ticket
}
