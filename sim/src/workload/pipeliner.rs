//! Sends pipelines that mix writes, reads and scripts on one journal: a string to which every write appends a token.
//!
//! Journals share their slots with streams, so they move with them and meet their blocked readers.

use std::time::Duration;

use rand::RngExt;
use tokio::time::sleep;
use weir_checker::reply::{Fate, is_passing};
use weir_resp::{ErrorKind, Value};

use super::{Stage, Worker, words};
use crate::invariants::mixed_pipelines_keep_order::{Call, NAME, Outcome, Seen};

const JOURNALS_MAX: usize = 2;
const TOKEN_BYTES: usize = 8;
/// All clients send to the same journal at the start of a period, so that their pipelines meet.
const PERIOD_MICROS: u64 = 120_000;
/// Together, these copies make a reply larger than the 64 KiB that a mixed pipeline handles in place.
const PADDING_BYTES: usize = 4096;
const PADDING_COPIES: usize = 17;

const LOOK: &str = "local seen = {redis.call('STRLEN', KEYS[1]), redis.call('GETRANGE', KEYS[1], -8, -1)}";
/// More instructions than a script may take within a batch.
const SPIN: &str = "for _ = 1, 150000 do end";
/// In two halves, so that a script that is not atomic leaves a broken token.
const APPEND: &str =
    "redis.call('APPEND', KEYS[1], ARGV[1]:sub(1, 4)) redis.call('APPEND', KEYS[1], ARGV[1]:sub(5))";

#[derive(Clone, Copy)]
enum Step {
    Append,
    Length,
    Tail,
    LargeRead,
    Script { writes: bool, long: bool },
}

/// Of each three clients, one mixes commands on the cluster port, one does so on plain ports, and one only appends.
pub(super) async fn run(mut me: Worker, number: usize) {
    if number % 3 == 1 {
        me.client.set_plain();
    }
    let journals = journals(&me.stage);
    while me.again().await {
        let now = me.stage.recorder.now();
        let period = now / PERIOD_MICROS + 1;
        let jitter = me.client.rng().random_range(0..4000);
        sleep(Duration::from_micros(period * PERIOD_MICROS - now + jitter)).await;
        let steps = match number % 3 {
            2 => vec![Step::Append; me.client.rng().random_range(1..=2)],
            _ => draw_steps(me.client.rng()),
        };
        send(&mut me, &journals[period as usize % journals.len()], &steps).await;
    }
}

fn journals(stage: &Stage) -> Vec<String> {
    let count = if stage.crowd.pipeliners > 0 { JOURNALS_MAX } else { 0 };
    stage.keys.iter().take(count).map(|stream| format!("{{{stream}}}journal")).collect()
}

fn padding_of(journal: &str) -> String {
    format!("{journal}:padding")
}

fn draw_steps(rng: &mut impl RngExt) -> Vec<Step> {
    let mut steps: Vec<Step> = (0..rng.random_range(2..=9))
        .map(|_| match rng.random_range(0..60u32) {
            0..22 => Step::Append,
            22..30 => Step::Length,
            30..38 => Step::Tail,
            38 => Step::LargeRead,
            other => Step::Script { writes: rng.random_ratio(2, 3), long: other < 41 },
        })
        .collect();
    // After 32 commands of one class, a connection returns to their usual path.
    if rng.random_ratio(1, 40) {
        let (at, step) =
            (rng.random_range(0..steps.len()), [Step::Append, Step::Length][rng.random_range(0..2)]);
        steps.splice(at..at, [step; 35]);
    }
    steps
}

async fn send(me: &mut Worker, journal: &str, steps: &[Step]) {
    let recorder = me.stage.recorder.clone();
    let tokens: Vec<_> = steps.iter().map(|step| step.writes().then(|| recorder.token())).collect();
    let commands: Vec<_> =
        steps.iter().zip(&tokens).map(|(step, token)| step.command(journal, *token)).collect();
    let (started, mut fates) = (recorder.now(), Vec::new());
    me.client.pipeline(journal, &commands, |_, fate| fates.push((recorder.now(), fate))).await;
    for ((step, token), (ended, fate)) in steps.iter().zip(tokens).zip(fates) {
        let name = step.name();
        let (outcome, error) = match fate {
            Fate::Unreachable => continue,
            Fate::Unknown(why) => (Outcome::Unknown, why),
            Fate::Refused(error) => {
                let redirected = me.client.is_plain() && ErrorKind::of(&error).is_moved();
                if redirected || !is_passing(&error) && ErrorKind::of(&error) != ErrorKind::OutOfMemory {
                    recorder.violation("errors_are_expected", format!("{name} of {}: {error}", me.name));
                }
                (Outcome::Refused, error)
            }
            Fate::Done(reply) => match step.parse(&reply) {
                Some(seen) => (Outcome::Done(seen), String::new()),
                None => {
                    let reply = format!("{reply:?}");
                    recorder.violation(NAME, format!("{name} of {} got the reply {reply:.200}", me.name));
                    (Outcome::Unknown, String::new())
                }
            },
        };
        let shown = token.map(|token| format!(" {token}")).unwrap_or_default();
        me.stage.trace.line(&me.name, format_args!("{name} {journal}{shown} > {outcome:?} {error}"));
        recorder.write_pipelined(journal, Call { client: me.number, started, ended, name, token, outcome });
    }
}

impl Step {
    fn writes(self) -> bool {
        matches!(self, Step::Append | Step::Script { writes: true, .. })
    }

    fn name(self) -> &'static str {
        match self {
            Step::Append => "APPEND",
            Step::Length => "STRLEN",
            Step::Tail => "GETRANGE",
            Step::LargeRead => "MGET",
            Step::Script { long: false, .. } => "EVAL",
            Step::Script { long: true, .. } => "long EVAL",
        }
    }

    fn command(self, journal: &str, token: Option<u64>) -> Vec<String> {
        let token = format!("{:0TOKEN_BYTES$}", token.unwrap_or(0));
        match self {
            Step::Append => words(&["APPEND", journal, &token]),
            Step::Length => words(&["STRLEN", journal]),
            Step::Tail => words(&["GETRANGE", journal, "-8", "-1"]),
            Step::LargeRead => {
                [words(&["MGET", journal]), vec![padding_of(journal); PADDING_COPIES]].concat()
            }
            Step::Script { writes, long } => {
                let (spin, append) = (if long { SPIN } else { "" }, if writes { APPEND } else { "" });
                words(&["EVAL", &format!("{LOOK} {spin} {append} return seen"), "1", journal, &token])
            }
        }
    }

    /// `None` if the reply cannot be this step's.
    fn parse(self, reply: &Value) -> Option<Seen> {
        let count = |bytes: i64| usize::try_from(bytes).ok().filter(|bytes| bytes % TOKEN_BYTES == 0);
        let length = |bytes: &i64| Some(count(*bytes)? / TOKEN_BYTES);
        let (length, tail) = match (self, reply) {
            (Step::Append, Value::Int(bytes)) => (Some(length(bytes)?.checked_sub(1)?), Vec::new()),
            (Step::Length, Value::Int(bytes)) => (Some(length(bytes)?), Vec::new()),
            (Step::Tail, tail) => (None, tokens_in(tail)?),
            (Step::LargeRead, Value::Array(values)) if values.len() == PADDING_COPIES + 1 => {
                let tokens = tokens_in(&values[0])?;
                (Some(tokens.len()), tokens)
            }
            (Step::Script { .. }, Value::Array(values)) => match values.as_slice() {
                [Value::Int(bytes), tail] => (Some(length(bytes)?), tokens_in(tail)?),
                _ => return None,
            },
            _ => return None,
        };
        Some(Seen { length, last: tail.last().copied() })
    }
}

fn tokens_in(value: &Value) -> Option<Vec<u64>> {
    if value.is_nil() {
        return Some(Vec::new());
    }
    value.bytes()?.chunks(TOKEN_BYTES).map(|token| std::str::from_utf8(token).ok()?.parse().ok()).collect()
}

impl Worker {
    pub(super) async fn pad_journals(&mut self) {
        for key in journals(&self.stage).iter().map(|journal| padding_of(journal)) {
            if let Err(error) =
                self.client.insist(&key, &words(&["SET", &key, &"x".repeat(PADDING_BYTES)])).await
            {
                self.stage.recorder.violation("errors_are_expected", format!("SET {key}: {error}"));
            }
        }
    }

    /// Records the final journals. All pipelines must have ended.
    pub(super) async fn read_journals(&mut self) {
        for journal in journals(&self.stage) {
            let reply = self.client.insist(&journal, &words(&["GET", &journal])).await;
            match reply.as_ref().ok().and_then(tokens_in) {
                Some(tokens) => self.stage.recorder.close_journal(&journal, tokens),
                None => self.stage.recorder.violation(NAME, format!("GET {journal}: {reply:?}")),
            }
        }
    }
}
