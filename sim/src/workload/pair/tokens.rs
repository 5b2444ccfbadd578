//! Transactions and timers that each carry a token, so that the history shows which of them were lost or repeated.

use std::{rc::Rc, time::Duration};

use rand::{RngExt, SeedableRng, rngs::StdRng, seq::index::sample};
use tokio::{
    task::{JoinHandle, spawn_local},
    time::sleep,
};
use weir_checker::{history::Id, reply::Fate};
use weir_resp::Value;

use super::{Both, Pair};
use crate::{
    invariants::{
        pair::{Outcome, Write},
        standby_shows_whole_transactions,
    },
    workload::{client::Client, client::ErrorReply, command, values},
};

/// The hash tag and database of each set of keys that transactions change together.
const TAGS: [(&str, u8); 4] = [("a", 0), ("b", 0), ("c", 0), ("d", 3)];
const JOBS: &str = "{b}jobs";
/// Makes a round of changes span several log entries.
const PADDING: usize = 300;

/// Creates the stream of the timers and its group.
pub(super) async fn create_jobs(primary: &mut Client) {
    let policy = format!("XGROUP POLICY {JOBS} g ACKWAIT 400 KEYFIELD customer");
    for line in [format!("XGROUP CREATE {JOBS} g 0 MKSTREAM"), policy] {
        // A repeat of CREATE finds the group.
        let _ = primary.insist(JOBS, &command(&line)).await;
    }
}

impl Pair {
    /// Starts the timers' producer, and a writer and a reader on two of the tags. Returns the tasks that write.
    pub(super) fn start_token_clients(self: &Rc<Self>) -> Vec<JoinHandle<()>> {
        let mut writers = vec![spawn_local(self.clone().schedule())];
        for number in sample(&mut StdRng::seed_from_u64(self.seed), TAGS.len(), 2) {
            writers.push(spawn_local(self.clone().transact(number)));
            spawn_local(self.clone().read(number));
        }
        writers
    }

    /// Sends the commands that `make` returns for a new token, and records the outcome.
    async fn write(&self, both: &mut Both, key: &str, make: impl FnOnce(usize) -> Vec<Vec<String>>) {
        let (side, began) = (self.pick_side(both), self.now());
        let token = {
            let writes = &mut self.history.borrow_mut().writes;
            writes.push(Write { side, began, ended: began, outcome: Outcome::Unknown });
            writes.len() - 1
        };
        let fate = both.send(side, key, &make(token)).await;
        let outcome = match &fate {
            Fate::Done(reply) => Outcome::Acknowledged(reply.items().get(1).and_then(values::id)),
            Fate::Refused(_) | Fate::Unreachable => Outcome::Refused,
            Fate::Unknown(_) => Outcome::Unknown,
        };
        self.trace.line("c", format_args!("cluster {side} {key} t {token} {outcome:?}"));
        self.history.borrow_mut().writes[token] = Write { side, began, ended: self.now(), outcome };
    }

    async fn transact(self: Rc<Self>, number: usize) {
        let ((tag, database), padding) = (TAGS[number], "x".repeat(PADDING));
        let mut both = self.both(10 + number as u64, database);
        while self.is_working() {
            let commands = |token| {
                let append = format!("XADD {{{tag}}}log * t {token} padding {padding}");
                [format!("INCR {{{tag}}}first"), append, format!("INCR {{{tag}}}second")]
                    .map(|line| command(&line))
                    .into()
            };
            self.write(&mut both, tag, commands).await;
            both.rest(400).await;
        }
    }

    async fn read(self: Rc<Self>, number: usize) {
        let (tag, database) = TAGS[number];
        let mut both = self.both(20 + number as u64, database);
        let reads =
            [format!("GET {{{tag}}}first"), format!("XLEN {{{tag}}}log"), format!("GET {{{tag}}}second")];
        let reads = reads.map(|line| command(&line));
        while self.is_working() {
            let side = self.standby();
            if let Fate::Done(Value::Array(replies)) = both.clients[side].transact(tag, &reads).await {
                let count = |at: usize| {
                    values::count(&replies[at]).or_else(|| values::parse(&replies[at])).unwrap_or(0)
                };
                let seen = standby_shows_whole_transactions::check(tag, [0, 1, 2].map(count));
                self.check(standby_shows_whole_transactions::NAME, seen);
                self.count("standby reads");
            }
            both.rest(400).await;
        }
    }

    async fn schedule(self: Rc<Self>) {
        let mut both = self.both(30, 0);
        while self.is_working() {
            let (delay_ms, customer) = (both.rng.random_range(0..900), both.rng.random_range(0..3));
            let add = |token| {
                vec![command(&format!(
                    "XSCHEDULE ADD {JOBS} {token} IN {delay_ms} t {token} customer {customer}"
                ))]
            };
            self.write(&mut both, JOBS, add).await;
            both.rest(500).await;
        }
    }

    /// Reads the jobs that timers append, and leaves some to be retried.
    pub(super) async fn work(self: Rc<Self>) {
        let mut both = self.both(31, 0);
        let read = [command(&format!("XREADGROUP GROUP g w COUNT 3 BLOCK 350 STREAMS {JOBS} >"))];
        loop {
            let side = self.pick_side(&mut both);
            let Fate::Done(reply) = both.send(side, JOBS, &read).await else {
                both.rest(200).await;
                continue;
            };
            let entries =
                reply.items().first().and_then(|stream| stream.items().get(1)).map_or(&[][..], Value::items);
            for (id, token) in entries.iter().filter_map(parse_entry) {
                self.history.borrow_mut().fired.entry(token).or_default().push((id, side, self.now()));
                self.count("fired timers");
                if both.rng.random_ratio(4, 5) {
                    both.send(side, JOBS, &[command(&format!("XACK {JOBS} g {id}"))]).await;
                }
            }
        }
    }

    pub(super) async fn read_back(&self) -> Result<(), ErrorReply> {
        let primary = 1 - self.standby();
        let mut client = self.client(primary, 40);
        while client.insist(JOBS, &command(&format!("XSCHEDULE LEN {JOBS}"))).await? != Value::Int(0) {
            sleep(Duration::from_millis(100)).await;
        }
        let logs = TAGS.map(|(tag, database)| (format!("{{{tag}}}log"), database));
        for (key, database) in logs.into_iter().chain([(JOBS.to_owned(), 0)]) {
            client.set_database(database);
            let entries = client.insist(&key, &command(&format!("XRANGE {key} - +"))).await?;
            for (_, token) in entries.items().iter().filter_map(parse_entry) {
                *self.history.borrow_mut().stored.entry(token).or_default() += 1;
            }
        }
        Ok(())
    }
}

/// The ID of an entry, and its first value.
fn parse_entry(entry: &Value) -> Option<(Id, usize)> {
    let [id, fields] = entry.items() else { return None };
    Some((values::id(id)?, values::parse(fields.items().get(1)?)?))
}
