//! Shows a connection's commands to MONITOR, in the order in which Redis prints them.
//!
//! The commands of a transaction come before its EXEC, and only if they ran. The calls of a script follow its EVAL. Both are
//! known only with the reply, so EXEC and scripts are shown then, and the connection's later commands wait behind them.

use super::Connection;
use super::prepare::Prepared;
use crate::session::Origin;
use crate::telemetry::{monitor, without_secrets};
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::Arc;
use weir_command::errors::UNKNOWN;
use weir_command::table::{self, ADMIN, Row};
use weir_command::{Control, Request, error};
use weir_script::{Invocation, Recording};
use weir_stream::{Database, Reply};

/// The commands that MONITOR has yet to show.
#[derive(Default)]
pub(super) struct Unshown {
    /// Collects the lines of the transaction or script that is being started.
    starting: Option<Vec<Line>>,
    /// One for each transaction and script in flight.
    unfinished: VecDeque<Unfinished>,
}

struct Unfinished {
    /// The commands of a transaction.
    queued: Vec<Line>,
    /// EXEC, or the script.
    own: Line,
    /// The ordinary commands that were started after it.
    later: Vec<Line>,
}

struct Line {
    database: Database,
    args: Vec<Bytes>,
    script: Option<Recording>,
}

impl Line {
    fn new(database: Database, row: &Row, args: &[Bytes]) -> Line {
        Line { database, args: without_secrets(row, args), script: None }
    }
}

impl Connection {
    /// As in Redis, administrative commands are not shown.
    pub(super) fn is_monitored(&self, row: &Row) -> bool {
        self.node.observe.monitors.any() && !row.is(ADMIN)
    }

    /// A client that monitors may not use keys.
    pub(super) fn may_while_monitoring(&self, row: &Row) -> Result<(), Reply> {
        match row.has_keys() && self.session.client.monitors() {
            true => Err(error("ERR Replica can't interact with the keyspace")),
            false => Ok(()),
        }
    }

    /// Starts `command`, and shows it now or when its turn has come.
    pub(super) fn start_monitored(&mut self, command: Prepared, args: &[Bytes]) {
        let (row, database) = (command.row, self.session.database);
        let line = || Line::new(database, row, args);
        let (queued, own) = match command.request {
            Request::Control(Control::Exec) => (self.start_collecting(command, Vec::new()), Some(line())),
            Request::Script(_) => (Vec::new(), self.start_collecting(command, vec![line()]).pop()),
            _ if self.lacks_memory(row) => return self.start(command),
            _ => {
                // Afterwards, because SELECT is shown with the database that it selects.
                self.start(command);
                return self.show_in_turn(row, args);
            }
        };
        if let (Some(own), Some(started)) = (own, self.in_flight.back_mut()) {
            started.about.is_unshown = true;
            self.unshown.unfinished.push_back(Unfinished { queued, own, later: Vec::new() });
        }
    }

    /// Shows an ordinary command, after the transactions and scripts that are in flight.
    pub(super) fn show_in_turn(&mut self, row: &Row, args: &[Bytes]) {
        let line = Line::new(self.session.database, row, args);
        match self.unshown.unfinished.back_mut() {
            Some(ahead) => ahead.later.push(line),
            None => self.show([line]),
        }
    }

    /// Notes a command of the transaction that is being started.
    pub(super) fn show_queued(&mut self, origin: &Origin, database: Database) {
        if let Some(lines) = self.unshown.starting.as_mut().filter(|_| !origin.row.is(ADMIN)) {
            lines.push(Line::new(database, origin.row, &origin.args));
        }
    }

    /// Records the calls of the script that is being started, if it is shown.
    pub(super) fn record_script(&mut self, job: &Arc<Invocation>) {
        if let Some(line) = self.unshown.starting.as_mut().and_then(|lines| lines.last_mut()) {
            line.script = Some(self.node.scripts.recorder().record(job));
        }
    }

    /// Shows the oldest transaction or script, which has ended with `reply`.
    pub(super) fn show_finished(&mut self, reply: &Reply) {
        let may_have_run = matches!(reply, Reply::Array(_) | Reply::Many(_)) || *reply == error(UNKNOWN);
        if let Some(finished) = self.unshown.unfinished.pop_front() {
            self.show_with_later(finished, may_have_run);
        }
    }

    /// Shows what is still in flight when the connection closes.
    pub(super) fn show_unfinished(&mut self) {
        while let Some(unfinished) = self.unshown.unfinished.pop_front() {
            self.show_with_later(unfinished, true);
        }
    }

    fn start_collecting(&mut self, command: Prepared, lines: Vec<Line>) -> Vec<Line> {
        self.unshown.starting = Some(lines);
        self.start(command);
        self.unshown.starting.take().unwrap_or_default()
    }

    fn show_with_later(&self, Unfinished { mut queued, mut own, later }: Unfinished, may_have_run: bool) {
        if !may_have_run {
            queued.clear();
        }
        own.database = queued.last().map_or(own.database, |last| last.database);
        self.show(queued.into_iter().chain([own]).chain(later));
    }

    fn show(&self, lines: impl IntoIterator<Item = Line>) {
        let (us, addr) = (self.node.env.clock.wall_ms() * 1000, self.session.client.addr.to_string());
        let mut texts = Vec::new();
        for line in lines {
            texts.push(monitor::line_in(self.session.shown(line.database), us, &addr, &line.args));
            for call in line.script.map(Recording::finish).unwrap_or_default() {
                if let Some(row) = table::resolve(&call.args).ok().filter(|row| !row.is(ADMIN)) {
                    let args = without_secrets(row, &call.args);
                    texts.push(monitor::line_in(self.session.shown(call.database), us, "lua", &args));
                }
            }
        }
        self.node.observe.monitors.show_all(&texts, self.node.settings.pubsub_output_buffer_limit.size());
    }
}
