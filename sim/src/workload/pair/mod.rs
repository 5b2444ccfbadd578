//! The clients of a primary and its standby, and their [`operator`].
//!
//! A writer follows `READONLY` to the other cluster, and now and then tries the one that it believes to be the standby.

mod operator;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    time::Duration,
};

use rand::{Rng, SeedableRng, rngs::StdRng};
use tokio::{task::spawn_local, time::sleep};
use weir_checker::{history::Id, reply::Fate};
use weir_cluster::map::pairing::Role;
use weir_resp::Value;

use super::{client::Client, command, values};
use crate::{
    invariants::{
        pair::{History, Outcome, Write},
        standby_shows_whole_transactions,
    },
    world::{net::Grid, trace::Trace},
};

/// The hash tag and database of each set of keys that transactions change together.
const TAGS: [(&str, u8); 4] = [("a", 0), ("b", 0), ("c", 0), ("d", 3)];
const JOBS: &str = "{b}jobs";
/// Makes a round of changes span several log entries.
const PADDING: usize = 300;

/// What the clients, the operator and the runner share.
pub(crate) struct Pair {
    pub(crate) history: RefCell<History>,
    /// From the newest map of each cluster. The runner keeps it current.
    pub(crate) roles: Cell<[Role; 2]>,
    /// The cluster that the runner has to take away.
    pub(crate) outage: Cell<Option<usize>>,
    /// Whether both clusters may take writes: before they are paired, and during a forced promotion.
    pub(crate) may_both_write: Cell<bool>,
    pub(crate) progress: Cell<Progress>,
    /// What the operator waits for.
    pub(crate) waiting_for: Cell<&'static str>,
    pub(crate) torn: RefCell<Option<String>>,
    pub(crate) events: RefCell<BTreeMap<&'static str, u64>>,
    nodes: [Vec<String>; 2],
    /// What is added to each cluster's wall clocks.
    skews_ms: [i64; 2],
    grid: Grid,
    trace: Trace,
    seed: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Progress {
    Forming,
    /// The clients write, and faults may strike.
    Working,
    /// Writes and faults have stopped.
    Draining,
    /// [`History::stored`] is complete.
    Finished,
}

/// One client of each cluster, and the one that it takes for the primary.
struct Both {
    clients: [Client; 2],
    primary: usize,
    rng: StdRng,
}

impl Pair {
    pub(crate) fn new(
        nodes: [Vec<String>; 2],
        skews_ms: [i64; 2],
        grid: Grid,
        trace: Trace,
        seed: u64,
    ) -> Rc<Self> {
        Rc::new(Self {
            history: RefCell::default(),
            roles: Cell::default(),
            outage: Cell::default(),
            may_both_write: Cell::new(true),
            progress: Cell::new(Progress::Forming),
            waiting_for: Cell::new("the clusters to form"),
            torn: RefCell::default(),
            events: RefCell::default(),
            nodes,
            skews_ms,
            grid,
            trace,
            seed,
        })
    }

    pub(crate) async fn run(self: Rc<Self>) -> turmoil::Result {
        let mut both = self.both(0, 0);
        let policy = format!("XGROUP POLICY {JOBS} g ACKWAIT 400 KEYFIELD customer");
        for line in [format!("XGROUP CREATE {JOBS} g 0 MKSTREAM"), policy] {
            // A repeat of CREATE finds the group.
            let _ = both.clients[0].insist(JOBS, &command(&line)).await;
        }
        self.progress.set(Progress::Working);
        let mut writers = Vec::new();
        for number in 0..TAGS.len() {
            writers.push(spawn_local(self.clone().transact(number)));
            spawn_local(self.clone().read(number));
        }
        writers.extend([spawn_local(self.clone().schedule()), spawn_local(self.clone().churn())]);
        let worker = spawn_local(self.clone().work());
        operator::run(&self).await;
        self.progress.set(Progress::Draining);
        self.waiting_for.set("the timers to fire, and the final reads");
        futures_util::future::try_join_all(writers).await?;
        self.read_back().await?;
        worker.abort();
        self.progress.set(Progress::Finished);
        Ok(())
    }

    fn client(&self, side: usize, id: u64) -> Client {
        let seed = self.seed ^ (2 * id + side as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mut client = Client::new(self.nodes[side].clone(), self.grid.clone(), seed);
        client.patience = client.patience.min(Duration::from_millis(1500));
        client
    }

    fn both(&self, id: u64, database: u8) -> Both {
        let mut clients = [0, 1].map(|side| self.client(side, id));
        clients.iter_mut().for_each(|client| client.set_database(database));
        Both { clients, primary: 0, rng: StdRng::seed_from_u64(self.seed ^ id) }
    }

    fn is_working(&self) -> bool {
        self.progress.get() == Progress::Working
    }

    fn count(&self, event: &'static str) {
        *self.events.borrow_mut().entry(event).or_default() += 1;
    }

    /// Sends the commands that `make` returns for a new token, and records the outcome.
    async fn write(&self, both: &mut Both, key: &str, make: impl FnOnce(usize) -> Vec<Vec<String>>) {
        let (side, began) = (self.pick_side(both), self.trace.precise_now());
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
        self.history.borrow_mut().writes[token] =
            Write { side, began, ended: self.trace.precise_now(), outcome };
    }

    /// A cluster that is not yet a standby would take any write.
    fn pick_side(&self, both: &mut Both) -> usize {
        let side = both.primary ^ usize::from(both.rng.random_ratio(1, 6));
        if matches!(self.roles.get()[1], Role::Detached | Role::Joining) { 0 } else { side }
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
            both.rest(200).await;
        }
    }

    async fn read(self: Rc<Self>, number: usize) {
        let (tag, database) = TAGS[number];
        let mut both = self.both(20 + number as u64, database);
        let reads =
            [format!("GET {{{tag}}}first"), format!("XLEN {{{tag}}}log"), format!("GET {{{tag}}}second")];
        let reads = reads.map(|line| command(&line));
        while self.is_working() {
            let side = usize::from(self.roles.get()[0] == Role::Primary);
            if let Fate::Done(Value::Array(replies)) = both.clients[side].transact(tag, &reads).await {
                let count = |at: usize| {
                    values::count(&replies[at]).or_else(|| values::parse(&replies[at])).unwrap_or(0)
                };
                let seen = standby_shows_whole_transactions::check(tag, [0, 1, 2].map(count));
                self.torn.replace_with(|earlier| earlier.take().or_else(|| seen.err()));
                self.count("standby reads");
            }
            both.rest(120).await;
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
            both.rest(250).await;
        }
    }

    /// Reads the jobs that timers append, and leaves some to be retried.
    async fn work(self: Rc<Self>) {
        let mut both = self.both(31, 0);
        let read = [command(&format!("XREADGROUP GROUP g w COUNT 3 BLOCK 300 STREAMS {JOBS} >"))];
        loop {
            let side = self.pick_side(&mut both);
            let Fate::Done(reply) = both.send(side, JOBS, &read).await else {
                both.rest(100).await;
                continue;
            };
            let entries =
                reply.items().first().and_then(|stream| stream.items().get(1)).map_or(&[][..], Value::items);
            for (id, token) in entries.iter().filter_map(parse_entry) {
                self.history.borrow_mut().fired.entry(token).or_default().push((
                    id,
                    side,
                    self.trace.precise_now(),
                ));
                self.count("fired timers");
                if both.rng.random_ratio(4, 5) {
                    both.send(side, JOBS, &[command(&format!("XACK {JOBS} g {id}"))]).await;
                }
            }
        }
    }

    /// Changes keys of all types. Only the final comparison checks them.
    async fn churn(self: Rc<Self>) {
        let mut both = self.both(32, 0);
        while self.is_working() {
            let (n, size) = (both.rng.random_range(0..40u32), both.rng.random_range(1..600));
            let (key, value) = (format!("k{}", both.rng.random_range(0..4u32)), "v".repeat(size));
            let line = match both.rng.random_range(0..12u32) {
                0 => format!("SETRANGE {key}s {} {value}", n * 100),
                1 => format!("SET {key}s {value} PX {}", 1 + n * 30),
                2 => format!("HSET {key}h {n} {value}"),
                3 => format!("ZADD {key}z {size} {n}{value}"),
                4 => format!("LPUSH {key}l {value} {value}"),
                5 => format!("RPOP {key}l"),
                6 => format!("SADD {key}e {n}{value}"),
                7 => format!("DEL {key}{}", ["s", "h", "z", "x"][n as usize % 4]),
                8 => format!("XADD {key}x IDMP p {n} * f {value}"),
                9 => format!("XTRIM {key}x MAXLEN {}", n / 4),
                _ => format!("XADD {key}x * f {value}{value}{value}{value}"),
            };
            let (side, line) = (self.pick_side(&mut both), command(&line));
            both.send(side, &line[1].clone(), &[line]).await;
            both.rest(60).await;
        }
    }

    async fn read_back(&self) -> Result<(), String> {
        let primary = usize::from(self.roles.get()[0] != Role::Primary);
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

impl Both {
    /// Sends one command, or several as a transaction.
    async fn send(&mut self, side: usize, key: &str, commands: &[Vec<String>]) -> Fate {
        let fate = match commands {
            [command] => self.clients[side].attempt(key, command).await,
            _ => self.clients[side].transact(key, commands).await,
        };
        match &fate {
            Fate::Done(_) => self.primary = side,
            Fate::Refused(error) if error.starts_with("READONLY") => self.primary = 1 - side,
            _ => {}
        }
        fate
    }

    async fn rest(&mut self, ms_max: u64) {
        sleep(Duration::from_millis(self.rng.random_range(1..ms_max))).await;
    }
}

/// The ID of an entry, and its first value.
fn parse_entry(entry: &Value) -> Option<(Id, usize)> {
    let [id, fields] = entry.items() else { return None };
    Some((values::id(id)?, values::parse(fields.items().get(1)?)?))
}
