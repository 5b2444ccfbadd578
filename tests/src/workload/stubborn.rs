//! A client that stays with one node, follows no redirect, and keeps sending while no replies arrive.
//!
//! It is the client that would see stale replies when its node is paused or partitioned. A request sent during a pause
//! gets its reply after the pause, and that reply must be at least as fresh as the moment of the request.

use super::{GROUPS, Stage, add_line, line, pick};
use rand::{Rng, rngs::StdRng};
use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};
use weir_checker::history::{Id, Outcome, What};
use weir_harness::client::Fate;
use weir_harness::connection::Connection;

/// The time between two calls, whether or not the first has had its reply.
const PACE: Duration = Duration::from_millis(15);
/// The most calls in flight. A node that is paused for long gets no more than these.
const UNANSWERED_MAX: usize = 600;
/// How long a call may take; longer than any pause.
const LIMIT: Duration = Duration::from_secs(12);
/// How long a call may take once everybody goes home.
const LEAVE_AFTER: Duration = Duration::from_millis(1500);

/// A call that was sent.
struct Sent {
    at: Instant,
    started: u64,
    key: usize,
    what: What,
    command: Vec<String>,
}

struct Stubborn {
    stage: Arc<Stage>,
    number: u32,
    rng: StdRng,
    cursors: Vec<Id>,
    sent: VecDeque<Sent>,
}

pub(super) async fn run(stage: Arc<Stage>, number: u32, address: String, stop: watch::Receiver<bool>) {
    let rng = stage.rng(number);
    let cursors = vec![Id::ZERO; stage.keys.len()];
    let mut me = Stubborn { stage, number, rng, cursors, sent: VecDeque::new() };
    while !*stop.borrow() {
        match Connection::open(&address, Duration::from_millis(500)).await {
            Ok(connection) => me.talk(connection, stop.clone()).await,
            Err(_) => {
                me.stage.recorder.record_unreachable();
                sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

impl Stubborn {
    /// Sends calls until the connection breaks, a reply times out, or the run stops.
    async fn talk(&mut self, mut connection: Connection, mut stop: watch::Receiver<bool>) {
        let mut pace = interval(PACE);
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut leave_at: Option<Instant> = None;
        let why = loop {
            if leave_at.is_some() && self.sent.is_empty() {
                return;
            }
            let oldest = self.sent.front().map_or_else(|| Instant::now() + LIMIT, |sent| sent.at + LIMIT);
            let deadline = leave_at.map_or(oldest, |at| at.min(oldest));
            tokio::select! {
                _ = pace.tick(), if leave_at.is_none() && self.sent.len() < UNANSWERED_MAX => {
                    let sent = self.choose();
                    let written = connection.send(&sent.command).await;
                    self.sent.push_back(sent);
                    if let Err(error) = written {
                        break error;
                    }
                }
                reply = connection.receive(), if !self.sent.is_empty() => match reply {
                    Ok(value) => self.answered(Fate::of(Ok(value))),
                    Err(error) => break error,
                },
                _ = stop.changed() => leave_at = Some(Instant::now() + LEAVE_AFTER),
                () = tokio::time::sleep_until(deadline) => break io::ErrorKind::TimedOut.into(),
            }
        };
        while !self.sent.is_empty() {
            self.answered(Fate::Unknown(why.to_string()));
        }
    }

    fn choose(&mut self) -> Sent {
        let key = pick(&mut self.rng, &self.stage);
        let name = &self.stage.keys[key];
        let from = self.cursors[key].next();
        let group = u8::try_from(self.rng.random_range(0..GROUPS.len())).expect("few groups");
        let consumer = u16::try_from(self.number).expect("few clients");
        let (what, command) = match self.rng.random_range(0..8) {
            0 => {
                let token = self.stage.token();
                (What::Add { token }, add_line(name, token, 20))
            }
            1 => (
                What::Deliver { group, consumer },
                line(&[
                    "XREADGROUP",
                    "GROUP",
                    GROUPS[usize::from(group)],
                    &format!("c{consumer}"),
                    "COUNT",
                    "5",
                    "STREAMS",
                    name,
                    ">",
                ]),
            ),
            2 | 3 => (
                What::Read { from, to: Id::MAX, follower: false },
                line(&["XRANGE", name, &from.to_string(), "+", "COUNT", "100"]),
            ),
            _ => (
                What::Read { from: Id::ZERO, to: Id::MAX, follower: false },
                line(&["XREVRANGE", name, "+", "-", "COUNT", "20"]),
            ),
        };
        Sent { at: Instant::now(), started: self.stage.recorder.now(), key, what, command }
    }

    /// Writes the end of the oldest call down.
    fn answered(&mut self, fate: Fate) {
        let Some(sent) = self.sent.pop_front() else { return };
        let what = super::reader::covered(sent.what, &sent.command, &fate);
        let read = matches!(what, What::Read { .. });
        let outcome = self.stage.write_down(self.number, sent.key, sent.started, 0, what, fate);
        if read
            && let Some(Outcome::Entries(entries)) = outcome
            && let Some(&(highest, _)) = entries.iter().max()
        {
            self.cursors[sent.key] = self.cursors[sent.key].max(highest);
        }
    }
}
