//! ACL checks. A command is checked when it arrives, again when EXEC runs it, and again while it is blocked if the users
//! change.

use crate::frontend::connection::pipeline::Pipeline;
use crate::frontend::connection::pipeline::in_flight::{InFlight, Stage};
use crate::node::Node;
use crate::session::{Origin, Session};
use bytes::Bytes;
use weir_cluster::acl::check::{self, Denied};
use weir_command::table::{NO_AUTH, Row};
use weir_command::{Control, Refused, Request, error};
use weir_shard::Unblock;
use weir_stream::Reply;

const NO_AUTH_YET: &str = "NOAUTH Authentication required.";

/// Checks that the client is authenticated, and that its user may run this command on these keys and channels.
pub(super) fn check_command(
    node: &Node,
    session: &mut Session,
    row: &'static Row,
    args: &[Bytes],
) -> Result<(), Refused> {
    if !session.refresh(&node.acl) {
        // The user has been deleted, which closes its connections.
        session.closing = true;
        return Err(Refused::from(NO_AUTH_YET));
    }
    if !row.is(NO_AUTH) && session.must_log_in(&node.acl) {
        return Err(Refused::from(NO_AUTH_YET));
    }
    match session.user.check(row, args) {
        Ok(()) => Ok(()),
        Err(denied) => {
            log_denial(node, session, denied, row, args);
            Err(no_permission(session, denied, row, args))
        }
    }
}

/// Checks that the keys of the parsed `request` are among those that [`check_command`] has checked. This fails only if the
/// command table and a parser disagree about the key positions.
pub(crate) fn check_parsed_keys(
    session: &Session,
    row: &'static Row,
    args: &[Bytes],
    request: &Request,
) -> Result<(), Reply> {
    if session.user.may_all() {
        return Ok(());
    }
    let named_were_checked = match request {
        Request::Write(command, _) => check::named_keys_were_checked(row, args, command.keys()),
        Request::Read(query, _) => check::named_keys_were_checked(row, args, query.keys()),
        Request::Control(Control::Import(import)) => {
            check::named_keys_were_checked(row, args, std::iter::once(&import.key))
        }
        // The commands that a script calls are checked one by one when it runs.
        Request::Script(_) | Request::Control(_) | Request::Ready(_) => true,
    };
    match named_were_checked {
        true => Ok(()),
        false => Err(no_permission(session, Denied::Key(0), row, args).into()),
    }
}

/// Checks a queued command again at EXEC, because the user's permissions may have changed since it was queued.
pub(crate) fn recheck_queued(node: &Node, session: &Session, origin: &Origin) -> Result<(), Reply> {
    session.user.check(origin.row, &origin.args).map_err(|denied| {
        log_denial(node, session, denied, origin.row, &origin.args);
            let why = match denied {
                Denied::Command => "no permission to execute the command or subcommand",
                Denied::Key(_) => "no permission to touch the specified keys",
                Denied::Channel(_) => "no permission to access one of the channels used as arguments to the command",
            };
            error(format!(
                "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This \
                 command is no longer allowed for the following reason: {why}"
            ))
        })
}

/// Unblocks the connection's blocked command with a NOPERM error if its user is no longer allowed to run it.
pub(crate) fn recheck_blocked(node: &Node, session: &mut Session, pipeline: &mut Pipeline) {
    let Some(InFlight { stage, info }) = pipeline.iter_mut().find(|call| call.info.origin.is_some()) else {
        return;
    };
    if info.revoked.is_none() {
        if session.generation() == node.acl.generation() || !session.refresh(&node.acl) {
            return;
        }
        let Some(origin) = &info.origin else { return };
        if let Err(denied) = session.user.check(origin.row, &origin.args) {
            log_denial(node, session, denied, origin.row, &origin.args);
            let refused = no_permission(session, denied, origin.row, &origin.args);
            info.revoked = Some(Box::new(refused.into()));
        }
    }
    if session.forwards
        && let Some(refused) = info.revoked.take()
    {
        // Replacing the stage drops the forwarded call, which cancels it at the leader.
        *stage = Stage::Ready(*refused);
        info.origin = None;
        return;
    }
    if info.revoked.is_some()
        && let Some(shard) = session.client.state().blocked_at
    {
        // This does nothing if the command has just been woken. If it then blocks again, a later round unblocks it.
        shard.unblock(session.client.id, Unblock::Error);
    }
}

fn no_permission(session: &Session, denied: Denied, row: &Row, args: &[Bytes]) -> Refused {
    let why = check::refusal(denied, &session.user, row, args, false);
    Refused::from(format!("NOPERM {why}"))
}

/// Adds an entry to ACL LOG.
fn log_denial(node: &Node, session: &Session, denied: Denied, row: &'static Row, args: &[Bytes]) {
    let client = session.client.line(node.env.clock.mono());
    let in_transaction = session.transaction.is_some();
    node.log_denial(&session.user, (denied, row, args), client, in_transaction);
}
