//! `redis.call`: a command from a script, through the command table, on the copy of the state.

use crate::budget::{self, OUTPUT_BYTES_MAX, Reason, Resources, STEP, Stopped};
use crate::job::{Invocation, Reach};
use crate::progress::End;
use crate::recording::Run;
use crate::services::Services;
use bytes::Bytes;
use parking_lot::Mutex;
use std::sync::Arc;
use weir_cluster::acl::check;
use weir_cluster::functions::ALLOW_OOM;
use weir_cluster::level::Level;
use weir_command::cost::{command_grows, weight};
use weir_command::errors::{DISK_FULL, OUT_OF_MEMORY, SHARDED_REMEDIES};
use weir_command::late::Late;
use weir_command::request::import::Fieldsets;
use weir_command::request::pubsub::{Message, PubSubCall};
use weir_command::table::{self, DENYOOM, NOSCRIPT, Row, WRITE};
use weir_command::{Control, Refused, Request, Standalone, error, parse_as};
use weir_stream::{Command, Database, Reply, Shortage, Trial, key_slot};

/// Executes the commands of a running script, and holds their effects until the script commits or is rolled back.
pub(crate) struct Calls {
    pub(crate) job: Arc<Invocation>,
    pub(crate) trial: Trial,
    node: Option<Arc<dyn Services>>,
    /// Set while MONITOR shows the script.
    recorded: Option<Arc<Mutex<Run>>>,
    /// The selected database.
    database: Database,
    /// The number of reads so far. It seeds random choices, so that consecutive ones differ.
    reads: u64,
    /// The fieldsets that the script has defined with HIMPORT PREPARE.
    fieldsets: Fieldsets,
    /// The Pub/Sub messages to publish once the script has committed.
    pub(crate) messages: Vec<Message>,
    /// Whether the disk has only its reserved space left.
    disk_full: bool,
    /// A limit that the script saw as an error reply. If the script writes anything, all of it is rolled back.
    pub(crate) refused: Option<Reason>,
    /// Bytes of the writes, messages and fieldsets so far.
    kept_bytes: usize,
    /// [`Trial::memory_bytes`] when the script started.
    initial_bytes: usize,
    /// [`Trial::mark`] when the script started.
    initial_mark: usize,
    /// Bytes that the budget has been charged for.
    charged_bytes: usize,
}

/// The result of one `redis.call`.
enum Called {
    /// The command's reply, which may be an error.
    Reply(Reply),
    /// The script must run again on the shard that owns this slot.
    Elsewhere(u16),
}

impl From<Reply> for Called {
    fn from(reply: Reply) -> Called {
        Called::Reply(reply)
    }
}

const NOT_ALLOWED: &str = "ERR This Redis command is not allowed from script";
const NOT_LOCAL: &str = "ERR Script attempted to access a non local key in a cluster node";
/// Work of one command, apart from its arguments and reply.
const COMMAND_WORK: usize = 64 * STEP;
/// Approximate memory of a recorded argument, apart from its bytes.
const ARGUMENT_BYTES: usize = 24;

impl Calls {
    pub(crate) fn new(job: Arc<Invocation>, trial: Trial, disk_full: bool, resources: &Resources) -> Calls {
        Calls {
            database: job.database.unwrap_or_default(),
            recorded: resources.recorder.begin_run(&job),
            job,
            node: resources.services(),
            initial_bytes: trial.memory_bytes(),
            initial_mark: trial.mark(),
            trial,
            fieldsets: Fieldsets::default(),
            messages: Vec::new(),
            disk_full,
            refused: None,
            reads: 0,
            kept_bytes: 0,
            charged_bytes: 0,
        }
    }

    /// Runs a command and charges the budget for the memory that it leaves allocated.
    pub(crate) fn call(&mut self, args: &[Bytes]) -> Result<Reply, Stopped> {
        budget::spend(COMMAND_WORK)?;
        if weir_command::names_guard(args) {
            self.trial.reach_guard();
        }
        let reply = match self.dispatch(args) {
            Called::Reply(reply) if reply.is_too_large() => return Err(budget::stop(Reason::OUTPUT)),
            Called::Reply(reply) => reply,
            Called::Elsewhere(slot) => return Err(budget::stop(Reason(End::Elsewhere(slot), NOT_LOCAL))),
        };
        self.trial.note_reply(&reply);
        // Short commands such as SETRANGE and SUNIONSTORE can create much more data than their arguments hold.
        let bytes = self.kept_bytes.max(self.trial.memory_bytes().saturating_sub(self.initial_bytes));
        if bytes > self.charged_bytes {
            budget::retain(bytes - std::mem::replace(&mut self.charged_bytes, bytes))?;
        }
        Ok(reply)
    }

    /// Fails a call whose arguments are not all strings or numbers. `words` are its first strings, which may name a guard.
    pub(crate) fn reject(&mut self, words: &[Bytes], text: &'static str) -> Reply {
        if weir_command::names_guard(words) {
            self.trial.reach_guard();
        }
        let reply = error(text);
        self.trial.note_reply(&reply);
        reply
    }

    fn refuse(&mut self, text: &'static str) -> Reply {
        self.trial.note_lack_of_space(text);
        // A script that is refused before its first write may go on to free space.
        if self.trial.mark() > self.initial_mark {
            self.refused = Some(Reason(End::Memory, text));
        }
        error(text)
    }

    /// Whether the script may add data although memory is short: it has the flag `allow-oom`, or may be a commit.
    fn is_exempt_from_oom(&mut self) -> bool {
        self.job.source.has_flag(ALLOW_OOM) || self.trial.use_reserve(|| self.job.source.may_guard())
    }

    fn write(&mut self, command: Command) -> Reply {
        match self.trial.exceeded_share(&command) {
            // The script keeps the replays that did fit.
            Some(shortage @ (Shortage::Replays | Shortage::KeyReplays)) => shortage.into(),
            Some(shortage) if !self.is_exempt_from_oom() => {
                self.trial.note_shortage(shortage);
                self.refuse(shortage.text())
            }
            _ if self.trial.is_overdrawn_by(&command) && !self.job.source.has_flag(ALLOW_OOM) => {
                self.refuse(OUT_OF_MEMORY)
            }
            _ => self.trial.write(command),
        }
    }

    /// Makes all checks in the same order as Redis, and then runs the command.
    fn dispatch(&mut self, args: &[Bytes]) -> Called {
        let row = match row_of(args) {
            Ok(row) => row,
            Err(BadCall::Unknown) => return error("ERR Unknown Redis command called from script").into(),
            Err(BadCall::Arity) => {
                return error("ERR Wrong number of args calling Redis command from script").into();
            }
        };
        if row.is(NOSCRIPT) {
            return error(NOT_ALLOWED).into();
        }
        if let Err(denied) = self.job.user.check(row, args) {
            let why = check::refusal(denied, &self.job.user, row, args, false);
            return error(format!("ERR ACL failure in script: {why}")).into();
        }
        if row.is(WRITE) && (self.job.read_only || self.job.source.no_writes) {
            return error("ERR Write commands are not allowed from read-only scripts.").into();
        }
        let out_of_memory = self.job.out_of_memory || self.trial.is_out_of_memory();
        if row.is(DENYOOM) && out_of_memory && !self.repeats_job(row, args) && !self.is_exempt_from_oom() {
            return self.refuse(OUT_OF_MEMORY).into();
        }
        if let Err(called) = self.reaches(row, args) {
            return called;
        }
        let called = self.run(row, args);
        if let Some(run) = &self.recorded {
            run.lock().push(self.database, args);
        }
        called
    }

    /// Whether the call is an XSUBMIT of a known job, which stores nothing.
    fn repeats_job(&self, row: &Row, args: &[Bytes]) -> bool {
        matches!((row.name, args), ("xsubmit", [_, key, _, id, ..]) if self.trial.machine().knows_job(self.database, key, id))
    }

    /// Whether the script may touch all keys of the call.
    fn reaches(&self, row: &Row, args: &[Bytes]) -> Result<(), Called> {
        if self.job.reach == Reach::Shard || self.database != Database::ZERO {
            return Ok(());
        }
        let mut slots = row.key_positions(args).map(|at| key_slot(&args[at]).0);
        let Some(first) = slots.next() else { return Ok(()) };
        if slots.any(|slot| slot != first) {
            let text = format!(
                "ERR Command '{}' in script attempted to access keys that don't hash to the same slot",
                row.name
            );
            return Err(self.with_remedies(&text).into());
        }
        match self.job.reach {
            Reach::Slot(slot) if slot != first => Err(self
                .with_remedies("ERR Script attempted to access keys that do not hash to the same slot")
                .into()),
            Reach::Unknown => Err(Called::Elsewhere(first)),
            _ => Ok(()),
        }
    }

    fn with_remedies(&self, text: &str) -> Reply {
        match self.job.database {
            Some(_) => error(format!("{text}. {SHARDED_REMEDIES}")),
            None => error(text.to_owned()),
        }
    }

    fn parse(&self, row: &'static Row, args: &[Bytes]) -> Result<Request, Refused> {
        if self.job.database.is_none() {
            return parse_as(row, args);
        }
        let one_shard = self.job.reach == Reach::Shard;
        // Only a connection that sees the real numbers can start a script in database 0.
        let node = self.node.as_ref().filter(|_| self.job.database != Some(Database::ZERO));
        let zero = node.map_or(Database::ZERO, |node| node.database_zero());
        Standalone { database: self.database, one_shard, atomic: true, together: &|_, _| false }
            .parse_with_zero(zero, row, args)
    }

    fn run(&mut self, row: &'static Row, args: &[Bytes]) -> Called {
        let request = match self.parse(row, args).and_then(|request| self.fieldsets.resolve(request)) {
            Ok(request) => request,
            Err(refused) => {
                let Some(late) = Late::of(row.name, args, &refused) else {
                    return Reply::from(refused).into();
                };
                let found = self.trial.read(&late.query.clone().in_database(self.database));
                return late.answer(found).into();
            }
        };
        let named_were_checked = match &request {
            Request::Write(command, _) => check::named_keys_were_checked(row, args, command.keys()),
            Request::Read(query, _) => check::named_keys_were_checked(row, args, query.keys()),
            _ => true,
        };
        if !named_were_checked {
            return error("ERR ACL failure in script: No permissions to access a key").into();
        }
        if let Err(why) = Level(self.trial.level()).require_format(request.format()) {
            return error(format!("ERR {why}")).into();
        }
        let argument_bytes = || args.iter().map(|arg| arg.len() + ARGUMENT_BYTES).sum::<usize>();
        self.kept_bytes += match &request {
            // HIMPORT expands to more than its arguments.
            Request::Write(command, _) => argument_bytes().max(weight(command)),
            Request::Control(Control::Fieldset(_) | Control::PubSub(_)) => argument_bytes(),
            _ => 0,
        };
        match request {
            // Commands never block inside a script, so their BLOCK argument is ignored.
            Request::Write(command, _)
                if self.disk_full
                    && command_grows(&command)
                    && !command.finishes_work()
                    && !self.repeats_job(row, args)
                    && !self.trial.use_reserve(|| self.job.source.may_guard()) =>
            {
                self.refuse(DISK_FULL)
            }
            Request::Write(command, _) => {
                let command = self.trial.stream_settings().attach(command).in_database(self.database);
                self.write(command)
            }
            Request::Read(query, _) => {
                self.reads += 1;
                self.trial.read(&query.with_luck(self.reads).in_database(self.database))
            }
            Request::Ready(reply) => reply,
            // The command table already forbids these commands in scripts.
            Request::Script(_) => error(NOT_ALLOWED),
            Request::Control(control) => self.control(control),
        }
        .into()
    }

    /// Runs the commands that need no shard. Those that would inspect this node or others are not allowed.
    fn control(&mut self, control: Control) -> Reply {
        match control {
            Control::Ping(None) => Reply::Simple("PONG"),
            Control::Ping(Some(text)) | Control::Echo(text) => Reply::Bulk(text),
            Control::Time => {
                let now_ms = self.trial.now_ms();
                let text = |n: u64| Reply::Bulk(n.to_string().into());
                Reply::Array(vec![text(now_ms / 1000), text(now_ms % 1000 * 1000)])
            }
            // A script cannot block, and no replica has its writes yet.
            Control::Wait { .. } => Reply::Int(0),
            Control::WaitAof { .. } => Reply::Array(vec![Reply::Int(0), Reply::Int(0)]),
            Control::Fieldset(call) => self.fieldsets.change(call, OUTPUT_BYTES_MAX),
            Control::PubSub(PubSubCall::Publish(message)) => {
                let is_plain_port = self.job.database.is_some();
                let subscribers =
                    self.node.as_ref().map_or(0, |node| node.subscribers(&message, is_plain_port));
                self.messages.push(message);
                Reply::Int(subscribers as i64)
            }
            Control::Select(database) if database == self.database || self.job.reach == Reach::Shard => {
                self.database = database;
                Reply::Ok
            }
            Control::Select(_) => error(
                "ERR a script can select another database only in a cluster with one shard: SELECT before the call",
            ),
            Control::DbSize | Control::Keys(_) | Control::Scan(_) | Control::RandomKey | Control::FlushDb
                if self.job.database.is_some() =>
            {
                error(format!(
                    "{NOT_ALLOWED} while database 0 is sharded. Select a database from 1 to 15, or set plain-database"
                ))
            }
            _ => error(NOT_ALLOWED),
        }
    }
}

/// Why a script's call matches no row of the command table.
pub(crate) enum BadCall {
    Unknown,
    Arity,
}

/// Looks up a script's call in the command table.
pub(crate) fn row_of(args: &[Bytes]) -> Result<&'static Row, BadCall> {
    let found = args.first().and_then(|name| table::find(name));
    let row = match (found, args.get(1)) {
        (Some(row), Some(sub)) if !row.subs.is_empty() => table::find_sub(row, sub),
        (row, _) => row,
    };
    let row = row.ok_or(BadCall::Unknown)?;
    match row.arity_fits(args.len()) {
        true => Ok(row),
        false => Err(BadCall::Arity),
    }
}
