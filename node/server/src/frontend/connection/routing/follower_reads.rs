//! Decides which commands a follower may serve. It serves none unless the client has sent READONLY.

use crate::node::Node;
use crate::routing::router::Access;
use crate::session::{Queued, Session};
use bytes::Bytes;
use weir_command::table::{LEADER_ONLY, Row, WRITE};
use weir_command::{Refused, Request};
use weir_script::Step;
use weir_stream::{Op, Slot};

/// How to route a read. If `is_invalid`, the command is malformed, and the read only decides which error to report.
pub(crate) fn read_access(session: &Session, row: &Row, is_invalid: bool) -> Access {
    let needs_leader = row.is(LEADER_ONLY) || is_invalid && row.is(WRITE);
    if session.readonly && !needs_leader { Access::FollowerRead } else { Access::Read }
}

/// How to route a script.
pub(crate) fn script_access(session: &Session, job: &weir_script::Invocation) -> Access {
    follower_if(session, cannot_write(job))
}

/// How to check the route of a command that is being queued in a transaction.
pub(crate) fn queued_access(
    node: &Node,
    session: &Session,
    row: &Row,
    parsed: &Result<Request, Refused>,
) -> Access {
    let changes_nothing = match parsed {
        _ if !session.readonly => false,
        Ok(Request::Read(..)) => true,
        // A script that is not cached counts as a write, unless it was called as read-only. EXEC reports that it is
        // missing.
        Ok(Request::Script(call)) => {
            call.read_only || call.text.source(node).is_ok_and(|source| source.no_writes)
        }
        Ok(Request::Write(..) | Request::Control(_)) => false,
        Ok(Request::Ready(_)) | Err(_) => !row.is(WRITE),
    };
    follower_if(session, changes_nothing)
}

/// Whether the client has sent READONLY and its open transaction has no write command. EXEC may then bypass the log, so it
/// has to wait for the commands before it.
pub(crate) fn may_exec_on_follower(session: &Session) -> bool {
    session.readonly && !session.queued().any(|(queued, _)| matches!(queued, Queued::Op(Op::Command(_))))
}

/// How to route EXEC. If this node leads the shard, READONLY makes no difference.
pub(crate) fn exec_access(
    node: &Node,
    session: &Session,
    watched: &[(Bytes, u64)],
    steps: &[Step],
    slot: Option<Slot>,
) -> Access {
    let only_reads = |step: &Step| match step {
        Step::Op(op) => !matches!(op, Op::Command(_)),
        Step::Script(job) => cannot_write(job),
        Step::Check(_) => false,
    };
    let leads = |slot| matches!(node.router.route_now(slot, Access::Write), Some(Ok(_)));
    follower_if(
        session,
        session.readonly && watched.is_empty() && steps.iter().all(only_reads) && !slot.is_some_and(leads),
    )
}

fn follower_if(session: &Session, changes_nothing: bool) -> Access {
    if session.readonly && changes_nothing { Access::FollowerRead } else { Access::Write }
}

fn cannot_write(job: &weir_script::Invocation) -> bool {
    job.read_only || job.source.no_writes
}
