//! Runs [drills] in database 0 or a numbered one. Each write is sent bare, in a transaction
//! or in a script.

use std::time::Duration;

use rand::RngExt;
use tokio::time::{Instant, sleep};
use weir_checker::reply::{Fate, is_passing};
use weir_resp::{ErrorKind, Value};

use super::{Phase, QUEUE_DATABASE, Worker, command, in_script, restorer, words};
use crate::{
    invariants::{
        blocked_readers_wake::STALL_MAX,
        drills::{self, FOLLOWED_DATABASE, Kind, Step},
    },
    world::pick,
};

const PATIENCE: Duration = Duration::from_millis(500);
const POLL_EVERY: Duration = Duration::from_millis(50);
/// Background work must be done after this many replies from a leader.
const POLLS_MAX: usize = 100;
/// Succeeds once the shard is at format level 7, whose rules all drills expect.
const LEVEL_PROBE: &str = "XSCHEDULE ADD KEY t REPLACE IN 3600000 f v";

/// Why a drill ended early.
enum Stop {
    /// A write has an unknown outcome, or the cluster cannot run the drill now.
    Abandoned,
    Violated(String),
}

struct Driller {
    me: Worker,
    database: u8,
    /// The hash tag of all its keys.
    tag: String,
    key: String,
    /// The ID of its open import, and when it began to open it. It never renews the import.
    load: Option<(u64, Instant)>,
}

/// Repeats one kind of drill during the faults.
pub(super) async fn run(me: Worker, kind: Kind) {
    let mut driller = Driller::new(me);
    while driller.write(LEVEL_PROBE).await.is_err() {
        if !driller.me.again().await {
            return;
        }
    }
    for _ in 0..kind.rounds_max {
        if driller.me.again().await {
            driller.drill(kind).await;
        }
    }
}

/// Runs the drills for blocked readers, refunds, alternating takes, joint retries, tasks and reruns once the faults are over.
pub(super) async fn run_after_faults(me: Worker) {
    let mut driller = Driller::new(me);
    for kind in [
        drills::WAKE,
        drills::REFUND,
        drills::ALTERNATE,
        drills::JOINT,
        drills::TASKS,
        drills::RERUN,
        drills::PROMOTE,
    ] {
        driller.drill(kind).await;
    }
}

impl Driller {
    fn new(mut me: Worker) -> Self {
        me.client.patience = PATIENCE;
        let database = *pick(me.client.rng(), &[0, 0, QUEUE_DATABASE]);
        me.client.set_database(database);
        let tag = pick(me.client.rng(), &me.stage.keys).clone();
        Self { me, database, key: format!("{{{tag}}}:drill"), tag, load: None }
    }

    async fn drill(&mut self, kind: Kind) {
        let recorder = self.me.stage.recorder.clone();
        self.key = format!("{{{}}}:drill{}", self.tag, recorder.token());
        let steps = (kind.steps)(self.me.client.rng());
        match self.run_steps(&steps).await {
            Ok(()) => recorder.count_events(&format!("drills of {}", kind.invariant), 1),
            Err(Stop::Abandoned) => recorder.count_events("abandoned drills", 1),
            Err(Stop::Violated(_))
                if self.load.is_some_and(|(_, opened)| restorer::may_have_lapsed(opened)) =>
            {
                recorder.count_events("abandoned drills", 1);
            }
            Err(Stop::Violated(text)) => recorder.violation(kind.invariant, format!("{}: {text}", self.key)),
        }
        self.unfollow().await;
        self.me.client.set_database(self.database);
    }

    async fn run_steps(&mut self, steps: &[Step]) -> Result<(), Stop> {
        for step in steps {
            match *step {
                Step::Write(line, expected) => check(line, expected, &self.write(line).await?)?,
                Step::Script(source, expected) => check(source, expected, &self.script(source).await?)?,
                Step::Read(line, expected) => self.read(line, expected, 1).await?,
                Step::Require(line, expected) => {
                    self.read(line, expected, 1).await.map_err(|_| Stop::Abandoned)?;
                }
                Step::Await(line, expected) => self.read(line, expected, POLLS_MAX).await?,
                Step::Wake(line, expected) => self.wake(line, expected).await?,
                Step::Select(database) => self.me.client.set_database(database.unwrap_or(self.database)),
                Step::Follow => self.follow().await?,
                Step::Unfollow => self.unfollow().await,
            }
            // Leaves time for a snapshot, a failover or a migration between two steps.
            if self.me.stage.phase.get() < Phase::Heal && self.me.client.rng().random_ratio(1, 3) {
                self.me.again().await;
            }
        }
        Ok(())
    }

    fn parse(&self, line: &str) -> Vec<String> {
        command(&line.replace("KEY", &self.key))
    }

    /// Returns the reply of the last command.
    async fn write(&mut self, line: &str) -> Result<String, Stop> {
        let commands: Vec<_> = line.split("; ").map(|line| self.parse(line)).collect();
        loop {
            let (client, key) = (&mut self.me.client, &self.key);
            let (how, fate) = match (client.rng().random_range(0..4u32), &commands[..]) {
                (0 | 1, [command]) => ("", client.attempt(key, command).await),
                (0 | 2, _) => ("EVAL ", client.attempt(key, &in_script(key, &commands)).await),
                _ => ("MULTI ", last_reply(client.transact(key, &commands).await)),
            };
            if let Some(reply) = self.conclude(&format!("{how}{line}"), fate)? {
                return Ok(reply);
            }
            sleep(POLL_EVERY).await;
        }
    }

    async fn script(&mut self, source: &str) -> Result<String, Stop> {
        let call = words(&["EVAL", source, "1", self.key.as_str()]);
        let fate = self.me.client.attempt(&self.key, &call).await;
        // A script that fails keeps its earlier writes, so it cannot be repeated.
        self.conclude(source, fate)?.ok_or(Stop::Abandoned)
    }

    async fn read(&mut self, line: &str, expected: &str, mut polls: usize) -> Result<(), Stop> {
        let command = self.parse(line);
        loop {
            let fate = self.me.client.attempt(&self.key, &command).await;
            if let Ok(Some(reply)) = self.conclude(line, fate) {
                polls -= 1;
                if polls == 0 || drills::matches(expected, &reply) {
                    return check(line, expected, &reply);
                }
            }
            sleep(POLL_EVERY).await;
        }
    }

    async fn wake(&mut self, line: &str, expected: &str) -> Result<(), Stop> {
        let at = self.me.client.leader_of(&self.key).ok_or(Stop::Abandoned)?;
        let mut reader = Worker::new(&self.me.stage, self.me.number).client;
        reader.set_database(self.database);
        reader.patience = STALL_MAX + PATIENCE;
        let read = format!("XREADGROUP GROUP g blocked BLOCK {} STREAMS KEY >", STALL_MAX.as_millis());
        let blocking = self.parse(&read);
        let (fate, written) = tokio::join!(reader.attempt_at(&at, &blocking), async {
            sleep(POLL_EVERY).await;
            self.write(line).await
        });
        check(line, "1", &written?)?;
        check(&read, expected, &self.conclude(&read, fate)?.ok_or(Stop::Abandoned)?)
    }

    async fn follow(&mut self) -> Result<(), Stop> {
        let (id, _) = *self.load.insert((self.me.stage.recorder.token(), Instant::now()));
        for shard in 0..self.me.stage.shards {
            let open =
                command(&format!("WEIR LOAD FOLLOW {shard} {id} 0 source{id} drill {FOLLOWED_DATABASE}"));
            match restorer::request(&mut self.me, open, None).await {
                Ok(_) => {}
                Err(error) if matches!(error.kind(), ErrorKind::SlotsMigrating | ErrorKind::NeedsUpgrade) => {
                    return Err(Stop::Abandoned);
                }
                Err(error) => return Err(Stop::Violated(format!("WEIR LOAD FOLLOW: {error}"))),
            }
        }
        Ok(())
    }

    async fn unfollow(&mut self) {
        let Some((id, _)) = self.load.take() else { return };
        for shard in 0..self.me.stage.shards {
            restorer::end(&mut self.me, shard, id).await;
        }
    }

    /// Traces an attempt and returns its reply, or `None` if it was rejected and can be repeated.
    fn conclude(&self, line: &str, fate: Fate) -> Result<Option<String>, Stop> {
        let reply = match &fate {
            Fate::Done(reply) => flatten(reply).replace(&self.key, "KEY"),
            other => format!("{other:?}"),
        };
        self.me.stage.recorder.count_call();
        self.me.stage.trace.line(&self.me.name, format_args!("{}: {line} > {reply}", self.key));
        match fate {
            Fate::Unknown(_) => Err(Stop::Abandoned),
            _ if needs_upgrade(&fate) => Err(Stop::Abandoned),
            Fate::Unreachable => Ok(None),
            Fate::Refused(error) if is_passing(&error) => Ok(None),
            Fate::Done(_) | Fate::Refused(_) => Ok(Some(reply)),
        }
    }
}

/// Whether the node has not yet learned of the format level that the command needs.
fn needs_upgrade(fate: &Fate) -> bool {
    let kind = match fate {
        Fate::Refused(error) => Some(ErrorKind::of(error)),
        // `last_reply` puts the error of a command inside a transaction here.
        Fate::Done(reply) => ErrorKind::of_value(reply),
        Fate::Unknown(_) | Fate::Unreachable => None,
    };
    kind == Some(ErrorKind::NeedsUpgrade)
}

fn check(line: &str, expected: &str, reply: &str) -> Result<(), Stop> {
    if drills::matches(expected, reply) {
        return Ok(());
    }
    Err(Stop::Violated(format!("{line} replied {reply:?} instead of {expected:?}")))
}

/// Reduces the reply of EXEC to its first error, or else its last element.
fn last_reply(fate: Fate) -> Fate {
    let Fate::Done(Value::Array(replies)) = &fate else { return fate };
    let error = replies.iter().find(|reply| matches!(reply, Value::Error(_)));
    error.or_else(|| replies.last()).cloned().map_or(fate, Fate::Done)
}

fn flatten(reply: &Value) -> String {
    match reply {
        Value::Array(items) => items.iter().map(flatten).collect::<Vec<_>>().join(" "),
        Value::Int(number) => number.to_string(),
        Value::Simple(text) | Value::Bulk(text) => String::from_utf8_lossy(text).into_owned(),
        other if other.is_nil() => "nil".to_owned(),
        other => format!("{other:?}"),
    }
}
