//! Decides which commands a follower may serve. None may unless the connection has sent READONLY.

use crate::frontend::connection::Connection;
use crate::routing::router::Access;
use crate::session::Queued;
use bytes::Bytes;
use weir_command::table::{LEADER_ONLY, Row, WRITE};
use weir_command::{Refused, Request};
use weir_script::Step;
use weir_stream::{Op, Slot};

impl Connection {
    /// For a read. `is_invalid`: it only looks at the key to choose the error for a malformed command.
    pub(crate) fn read_access(&self, row: &Row, is_invalid: bool) -> Access {
        let needs_leader = row.is(LEADER_ONLY) || is_invalid && row.is(WRITE);
        if self.session.readonly && !needs_leader { Access::FollowerRead } else { Access::Read }
    }

    pub(crate) fn script_access(&self, job: &weir_script::Invocation) -> Access {
        self.access_if(cannot_write(job))
    }

    /// For a command that is being queued in a transaction.
    pub(crate) fn queued_access(&self, row: &Row, parsed: &Result<Request, Refused>) -> Access {
        self.access_if(match parsed {
            _ if !self.session.readonly => false,
            Ok(Request::Read(..)) => true,
            // EXEC reports a missing script.
            Ok(Request::Script(call)) => {
                call.read_only || call.text.source(&self.node).is_ok_and(|source| source.no_writes)
            }
            Ok(Request::Write(..) | Request::Control(_)) => false,
            Ok(Request::Ready(_)) | Err(_) => !row.is(WRITE),
        })
    }

    /// Whether the open transaction has no write command. EXEC may then bypass the log, so it has to wait for the
    /// commands before it.
    pub(crate) fn may_exec_on_follower(&self) -> bool {
        let mut queued = self.session.transaction.iter().flat_map(|transaction| &transaction.queued);
        self.session.readonly && !queued.any(|(queued, _)| matches!(queued, Queued::Op(Op::Command(_))))
    }

    /// For EXEC. A leader treats it as on any other connection.
    pub(crate) fn exec_access(&self, watched: &[(Bytes, u64)], steps: &[Step], slot: Option<Slot>) -> Access {
        let only_reads = |step: &Step| match step {
            Step::Op(op) => !matches!(op, Op::Command(_)),
            Step::Script(job) => cannot_write(job),
            Step::Check(_) => false,
        };
        let leads = |slot| matches!(self.node.router.route_now(slot, Access::Write), Some(Ok(_)));
        self.access_if(
            self.session.readonly
                && watched.is_empty()
                && steps.iter().all(only_reads)
                && !slot.is_some_and(leads),
        )
    }

    fn access_if(&self, changes_nothing: bool) -> Access {
        if self.session.readonly && changes_nothing { Access::FollowerRead } else { Access::Write }
    }
}

fn cannot_write(job: &weir_script::Invocation) -> bool {
    job.read_only || job.source.no_writes
}
