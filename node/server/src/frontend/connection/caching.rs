//! Client-side caching: tracks the keys that a connection reads, and sends its invalidations.

use super::OUTPUT_PAUSE_BYTES;
use super::output::Output;
use super::pipeline::request::ShardRequest;
use crate::client::inbox::{Delivery, Invalidation};
use crate::node::Node;
use crate::routing::router::Access;
use crate::session::Session;
use crate::tracking::cache::Ticket;
use weir_resp::Proto;
use weir_script::{Runnable, Step};
use weir_stream::{Command, Element, Op, Query, Reply};

/// Called for each received command. CLIENT CACHING applies to the next command other than CLIENT, or to the whole
/// transaction if that command is MULTI.
pub(super) fn advance(session: &mut Session, command: &str) {
    if let Some(cache) = &mut session.cache
        && session.transaction.is_none()
        && command != "client"
    {
        cache.opts_current = std::mem::take(&mut cache.opts_next);
    }
}

/// Starts to track the keys of `request`, if tracking is on. It must be called before the request is submitted.
pub(super) fn begin_tracking(
    node: &Node,
    session: &mut Session,
    output: &mut Output,
    request: &ShardRequest,
) -> Option<Box<Ticket>> {
    let cache = session.cache.as_mut()?;
    // With NOLOOP, invalidations are delayed until the ticket's writes finish, so a blocking write is left out.
    let mut ticket = ticket_for(request, request.park().is_none());
    ticket.runs_at_leader = request.access() != Access::FollowerRead;
    let max = node.settings.tracking_table_max_keys.size();
    for evicted in cache.begin(&mut ticket, max) {
        invalidate(node, session, output, Invalidation::Key(evicted));
    }
    Some(ticket.into())
}

/// Sends the invalidations that waited for a command. It must be called after the command's reply is encoded.
pub(super) fn end_tracking(node: &Node, session: &mut Session, output: &mut Output, ticket: Ticket) {
    let Some(cache) = &mut session.cache else { return };
    for key in cache.end(ticket) {
        invalidate(node, session, output, Invalidation::Key(key));
    }
}

/// Sends pending invalidations while the output has room. Returns whether there were any.
pub(super) fn send_invalidations(node: &Node, session: &mut Session, output: &mut Output) -> bool {
    let mut any = false;
    while let Some(cache) = &mut session.cache
        && (output.len() < OUTPUT_PAUSE_BYTES || cache.options.redirect.is_some())
        && let Some(invalidation) = cache.next_invalidation()
    {
        any = true;
        if let Invalidation::Key(key) = &invalidation
            && cache.options.broadcast
            && !node.acl.get(&session.user.name).is_some_and(|user| user.may_read_key(key))
        {
            continue;
        }
        invalidate(node, session, output, invalidation);
    }
    any
}

/// Sends one invalidation to this client or its REDIRECT target. RESP2 has no push messages, so a RESP2 client receives
/// invalidations only as the target of a redirect, and only while it is subscribed.
fn invalidate(node: &Node, session: &mut Session, output: &mut Output, invalidation: Invalidation) {
    let Some(cache) = &mut session.cache else { return };
    let push = match cache.options.redirect.map(|id| (id, node.clients.get(id.cast_unsigned()))) {
        None => invalidation.reply(Proto::Resp3),
        Some((_, Some(target))) => {
            let state = target.state();
            let proto = if state.proto == 3 { Proto::Resp3 } else { Proto::Resp2 };
            if proto == Proto::Resp3 || state.subscriptions != [0; 3] {
                let max = node.settings.pubsub_output_buffer_limit.size();
                target.deliver(Delivery::Invalidation(invalidation, proto), max);
            }
            return;
        }
        Some(_) if cache.redirect_is_broken && output.len() >= OUTPUT_PAUSE_BYTES => return,
        Some((id, None)) => {
            cache.redirect_is_broken = true;
            Reply::Push(vec![Reply::Bulk("tracking-redir-broken".into()), Reply::Int(id)])
        }
    };
    if session.proto == Proto::Resp3 {
        output.push(&push, Proto::Resp3);
    }
}

/// Lists the keys that `request` reads and, if `with_writes`, those that it writes. A script counts as a read of the keys
/// that it declares.
fn ticket_for(request: &ShardRequest, with_writes: bool) -> Ticket {
    let mut ticket = Ticket::default();
    let (reads, writes) = (&mut ticket.reads, &mut ticket.writes);
    match request {
        ShardRequest::Read(query, ..) if matches!(query.inner(), Query::Versions { .. }) => {}
        ShardRequest::Read(query, ..) => reads.extend(query.keys().cloned()),
        ShardRequest::Write(command, _) => command.walk(&mut |element, _| match element {
            Element::Query(query) => reads.extend(query.keys().cloned()),
            // These commands only wrap others, and their key lists include keys that are only read.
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
