//! The clients of a primary and its standby, and their [`operator`].
//!
//! The clients in this module follow `READONLY` to the other cluster, and now and then try the one that they believe to
//! be the standby. Those of the single-cluster scenarios run beside them as the [`crowd`].

mod catalog;
mod churn;
mod crowd;
mod episodes;
mod locks;
mod operator;
mod tokens;

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::{
    sync::{Notify, watch},
    task::spawn_local,
    time::sleep,
};
use weir_checker::reply::Fate;
use weir_cluster::map::pairing::Role;
use weir_resp::ErrorKind;

use self::operator::Operator;
use super::{
    Crowd,
    client::{Client, ErrorReply},
    recorder::Recorder,
};
use crate::{
    invariants::{Breach, Evidence, pair::History},
    world::{clock::EPOCH_MS, disk::SimDisk, net::Grid, trace::Trace},
};

/// The user with which the other cluster logs in to each one.
const LINK_USERS: [&str; 2] = ["link0", "link1"];
/// The cluster's clock is the median of estimates.
const CLOCK_ERROR: Duration = Duration::from_millis(20);

/// Why the operator of the pair had to give up, which fails the run.
#[derive(Debug, thiserror::Error)]
enum OperatorError {
    #[error("{line} on cluster {side}: {error}")]
    Command { line: String, side: usize, error: ErrorReply },
    #[error(transparent)]
    Reply(#[from] ErrorReply),
    #[error("no such database")]
    NoSuchDatabase,
}

/// What the clients, the operator and the runner share.
pub(crate) struct Pair {
    pub(crate) history: RefCell<History>,
    /// From the newest map of each cluster. The runner keeps it current.
    pub(crate) roles: Cell<[Role; 2]>,
    /// What the runner has to do to the clusters, for as long as it is set.
    pub(crate) disruption: Cell<Option<Disruption>>,
    /// When each cluster was last started after all of its nodes had been down.
    pub(crate) last_full_restarts: [Cell<Duration>; 2],
    /// Until then, a new standby may have had only one round, whose delay on the link it cannot know.
    first_round_until: Cell<Duration>,
    /// Whether both clusters may take writes: before they are paired, and during a forced promotion.
    pub(crate) may_both_write: Cell<bool>,
    pub(crate) progress: Cell<Progress>,
    /// What the operator waits for.
    pub(crate) waiting_for: Cell<&'static str>,
    /// The first one that a client has found.
    pub(crate) violation: RefCell<Option<Breach>>,
    /// For the runner to check: a standby, and the time up to which it has reported all writes.
    pub(crate) reported_moments: RefCell<Vec<(usize, Duration)>>,
    /// Counts events. The histories and violations of the crowd in it are ignored.
    pub(crate) recorder: Recorder,
    pub(crate) clocks: Clocks,
    regions: [Region; 2],
    /// The addresses of the primary, like a DNS name that is changed after a promotion.
    primary_name: watch::Sender<Vec<String>>,
    /// Ends the current crowd, whose clients give up once they miss data.
    data_lost: Notify,
    grid: Grid,
    trace: Trace,
    seed: u64,
}

/// One of the two clusters.
pub(crate) struct Region {
    /// `host:port` of every node, and its disk.
    pub(crate) nodes: Vec<(String, SimDisk)>,
    /// The number of shards at bootstrap.
    pub(crate) shards: u32,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Clocks {
    /// What is added to each cluster's wall clocks.
    pub(crate) skews_ms: [i64; 2],
    /// The first cluster's clocks are far ahead until [`Disruption::ClocksCorrected`], and its time stays ahead.
    pub(crate) starts_ahead: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Disruption {
    /// No random faults.
    Calm,
    ClocksCorrected,
    /// The region loses its power or its link.
    Outage(usize),
    PowerLoss(usize),
    /// The link is cut. When it returns, the leader of the primary's first shard restarts, which ends its feeds.
    Break {
        primary: usize,
    },
    DisksCopied(usize),
    /// The nodes are down, and their disks are replaced with the copies.
    Rollback(usize),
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
    pub(crate) fn new(regions: [Region; 2], clocks: Clocks, grid: Grid, trace: Trace, seed: u64) -> Rc<Self> {
        let unread = Trace::default();
        unread.keep_nothing();
        Rc::new(Self {
            history: RefCell::default(),
            roles: Cell::default(),
            disruption: Cell::default(),
            last_full_restarts: Default::default(),
            first_round_until: Cell::default(),
            may_both_write: Cell::new(true),
            progress: Cell::new(Progress::Forming),
            waiting_for: Cell::new("the clusters to form"),
            violation: RefCell::default(),
            reported_moments: RefCell::default(),
            recorder: Recorder::new(unread, Default::default()),
            clocks,
            primary_name: watch::Sender::new(regions[0].addresses()),
            regions,
            data_lost: Notify::new(),
            grid,
            trace,
            seed,
        })
    }

    pub(crate) async fn run(self: Rc<Self>, draw_crowd: fn(&mut StdRng) -> Crowd) -> turmoil::Result {
        let mut operator = Operator::new(&self);
        let episodes = operator.prepare().await?;
        self.progress.set(Progress::Working);
        let mut writers = self.start_token_clients();
        writers.push(spawn_local(churn::run(self.clone())));
        let crowd = spawn_local(crowd::run(self.clone(), draw_crowd));
        let worker = spawn_local(self.clone().work());
        spawn_local(catalog::define(self.clone()));
        spawn_local(catalog::poll_status(self.clone()));
        spawn_local(locks::run(self.clone()));
        operator.run(&episodes).await?;

        self.progress.set(Progress::Draining);
        self.data_lost.notify_one();
        self.waiting_for.set("the timers to fire, and the final reads");
        futures_util::future::try_join_all(writers).await?;
        self.read_back().await?;
        worker.abort();
        operator.verify().await;
        self.waiting_for.set("the recurring timers to be cancelled");
        crowd::cancel_series(&self, crowd.await?).await?;
        self.progress.set(Progress::Finished);
        Ok(())
    }

    pub(crate) fn set_roles(&self, roles: [Role; 2]) {
        let before = self.roles.replace(roles);
        for side in
            [0, 1].into_iter().filter(|side| roles[*side] == Role::Primary && before[*side] != Role::Primary)
        {
            self.primary_name.send_replace(self.regions[side].addresses());
        }
    }

    /// Each cluster keeps its own link user, so these may differ between the two.
    pub(crate) fn is_link_user(name: &str) -> bool {
        LINK_USERS.contains(&name)
    }

    fn client(&self, side: usize, id: u64) -> Client {
        let seed = self.seed ^ (2 * id + side as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mut client = Client::new(self.regions[side].addresses(), self.grid.clone(), seed);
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

    fn now(&self) -> Duration {
        self.trace.precise_now()
    }

    fn count(&self, event: &str) {
        self.recorder.count_events(event, 1);
    }

    fn check(&self, invariant: &'static str, result: Result<(), Evidence>) {
        if let Err(evidence) = result {
            self.violation.borrow_mut().get_or_insert_with(|| evidence.against(invariant));
        }
    }

    /// The cluster that is or will be the standby, outside of promotions.
    fn standby(&self) -> usize {
        usize::from(matches!(self.roles.get()[0], Role::Detached | Role::Primary | Role::Yielding))
    }

    /// A cluster that is not yet a standby would take any write.
    fn pick_side(&self, both: &mut Both) -> usize {
        let side = both.primary ^ usize::from(both.rng.random_ratio(1, 6));
        if matches!(self.roles.get()[1], Role::Detached | Role::Joining) { 0 } else { side }
    }

    /// The earliest simulated time at which the clock of cluster `side` can have shown `unix_ms`.
    fn simulated_time(&self, side: usize, unix_ms: u64) -> Duration {
        let ms = unix_ms.saturating_add_signed(-self.clocks.skews_ms[side]).saturating_sub(EPOCH_MS);
        Duration::from_millis(ms).saturating_sub(CLOCK_ERROR)
    }
}

impl Region {
    fn addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|(address, _)| address.clone()).collect()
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
            Fate::Refused(error) if ErrorKind::of(error) == ErrorKind::ReadOnly => self.primary = 1 - side,
            _ => {}
        }
        fate
    }

    async fn rest(&mut self, ms_max: u64) {
        sleep(Duration::from_millis(self.rng.random_range(1..ms_max))).await;
    }
}
