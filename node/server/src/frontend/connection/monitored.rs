//! Shows a connection's commands to MONITOR, in the order in which Redis prints them.
//!
//! The commands of a transaction come before its EXEC, and only if they ran. The calls of a script follow its EVAL. Both are
//! known only with the reply, so EXEC and scripts are shown then, and the connection's later commands wait behind them.

use super::pipeline::in_flight::CallInfo;
use crate::node::Node;
use crate::session::{Origin, Session};
use crate::telemetry::{monitor, without_secrets};
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::Arc;
use weir_command::error;
use weir_command::table::{self, ADMIN, Row};
use weir_script::{Invocation, Recording};
use weir_stream::{Database, Reply};

/// Whether a client is running MONITOR and would see this command. As in Redis, administrative commands are not shown.
pub(super) fn is_monitored(node: &Node, row: &Row) -> bool {
    node.observe.monitors.any() && !row.is(ADMIN)
}

/// Refuses a command with keys from a client that has sent MONITOR, as Redis does.
pub(super) fn check_allowed(session: &Session, row: &Row) -> Result<(), Reply> {
    match row.has_keys() && session.client.monitors() {
        true => Err(error("ERR Replica can't interact with the keyspace")),
        false => Ok(()),
    }
}

/// The commands that MONITOR has yet to show.
#[derive(Default)]
pub(super) struct MonitorQueue {
    /// The transaction or script that is being started, while its lines are collected.
    starting: Option<Unfinished>,
    /// The transactions and scripts in flight, oldest first.
    unfinished: VecDeque<Unfinished>,
}

/// A transaction or script without a reply, and the lines that wait for it.
struct Unfinished {
    /// The commands of a transaction.
    queued: Vec<Line>,
    /// The line of EXEC or of the script itself.
    own: Line,
    /// The ordinary commands that were started after it.
    later: Vec<Line>,
}

/// One command in MONITOR's output.
struct Line {
    database: Database,
    args: Vec<Bytes>,
    /// If the command is a script, the calls that it makes.
    script: Option<Recording>,
}

impl Line {
    fn new(database: Database, row: &Row, args: &[Bytes]) -> Line {
        Line { database, args: without_secrets(row, args), script: None }
    }
}

impl MonitorQueue {
    /// Begins to collect the lines of the EXEC or script that is about to start.
    pub(super) fn begin_collecting(&mut self, database: Database, row: &Row, args: &[Bytes]) {
        let own = Line::new(database, row, args);
        self.starting = Some(Unfinished { queued: Vec::new(), own, later: Vec::new() });
    }

    /// Keeps the collected lines until the command that has just `started` finishes.
    pub(super) fn end_collecting(&mut self, started: Option<&mut CallInfo>) {
        if let (Some(lines), Some(started)) = (self.starting.take(), started) {
            started.awaits_monitor = true;
            self.unfinished.push_back(lines);
        }
    }

    /// Adds a command of the transaction that is being started, if that transaction is monitored.
    pub(super) fn add_queued(&mut self, origin: &Origin, database: Database) {
        if let Some(starting) = self.starting.as_mut().filter(|_| !origin.row.is(ADMIN)) {
            starting.queued.push(Line::new(database, origin.row, &origin.args));
        }
    }

    /// Records the calls of the script that is being started, if it is monitored.
    pub(super) fn record_script(&mut self, node: &Node, job: &Arc<Invocation>) {
        if let Some(Unfinished { queued, own, .. }) = &mut self.starting {
            let line = queued.last_mut().unwrap_or(own);
            line.script = Some(node.scripts.recorder().record(job));
        }
    }

    /// Shows an ordinary command, after the transactions and scripts that are in flight.
    pub(super) fn show_in_turn(&mut self, node: &Node, session: &Session, row: &Row, args: &[Bytes]) {
        let line = Line::new(session.database, row, args);
        match self.unfinished.back_mut() {
            Some(ahead) => ahead.later.push(line),
            None => show(node, session, [line]),
        }
    }

    /// Shows the oldest transaction or script, which has finished with `reply`.
    pub(super) fn show_finished(
        &mut self,
        node: &Node,
        session: &Session,
        reply: &Reply,
        is_outcome_unknown: bool,
    ) {
        let may_have_run = matches!(reply, Reply::Array(_) | Reply::Many(_)) || is_outcome_unknown;
        if let Some(finished) = self.unfinished.pop_front() {
            finished.show(node, session, may_have_run);
        }
    }

    /// Shows the commands that are still in flight when the connection closes.
    pub(super) fn show_unfinished(&mut self, node: &Node, session: &Session) {
        while let Some(unfinished) = self.unfinished.pop_front() {
            unfinished.show(node, session, true);
        }
    }
}

impl Unfinished {
    fn show(self, node: &Node, session: &Session, may_have_run: bool) {
        let Unfinished { mut queued, mut own, later } = self;
        if !may_have_run {
            queued.clear();
        }
        own.database = queued.last().map_or(own.database, |last| last.database);
        show(node, session, queued.into_iter().chain([own]).chain(later));
    }
}

fn show(node: &Node, session: &Session, lines: impl IntoIterator<Item = Line>) {
    let (us, addr) = (node.env.clock.wall_ms() * 1000, session.client.addr.to_string());
    let mut texts = Vec::new();
    for line in lines {
        texts.push(monitor::line_in(session.shown(line.database), us, &addr, &line.args));
        for call in line.script.map(Recording::finish).unwrap_or_default() {
            if let Some(row) = table::resolve(&call.args).ok().filter(|row| !row.is(ADMIN)) {
                let args = without_secrets(row, &call.args);
                texts.push(monitor::line_in(session.shown(call.database), us, "lua", &args));
            }
        }
    }
    node.observe.monitors.show_all(&texts, node.settings.pubsub_output_buffer_limit.size());
}
