//! The standby's end of a feed: pulls the changes of some slots, and logs them in the shard that this node leads.

use crate::context::{Context, FeedKey, FeedState, Pinned, memory_bytes};
use crate::link::{Link, is_transient};
use crate::protocol::{Call, FeedId, Next, Open, Opened, Part, Request, Then, cause, decode, encode};
use crate::source::{CHUNK_WEIGHT_MAX, ENDED};
use std::convert::Infallible;
use std::sync::Arc;
use weir_cluster::map::pairing::{Origin, Role};
use weir_env::planted::{Bug, planted};
use weir_env::time::{Duration, Instant, sleep};
use weir_env::{in_place, in_place_if_large};
use weir_shard::{Answer, ShardHandle};
use weir_stream::transfer::{self, Arrival, InventoryPage, Mode, SlotSet, StandbyStep, Transfer};
use weir_stream::{Command, Machine, Reply};

/// The time between the starts of two rounds: after one with changes, after an empty one, and during a switchover.
const ROUND_BUSY: Duration = Duration::from_millis(250);
const ROUND_IDLE: Duration = Duration::from_millis(500);
const ROUND_SWITCHOVER: Duration = Duration::from_millis(25);
const PAGE_BYTES_MAX: usize = 256 << 10;
/// A part is requested again for this long, at the other addresses too, before the feed starts over.
const RESEND_MAX: Duration = Duration::from_secs(20);
/// The pause after a failure doubles between these bounds.
const RETRY_MIN: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(1);
/// Failures are reported once they have lasted this long. An election takes less.
const FAILING_MIN: Duration = Duration::from_secs(3);

pub(crate) struct Feed {
    context: Arc<Context>,
    shard: ShardHandle,
    key: FeedKey,
}

/// Keeps a call's outcome, so that only lasting failures are reported.
struct Health<'a> {
    feed: &'a Feed,
    failing_since: Option<Instant>,
    pause: Duration,
}

impl Feed {
    pub(crate) fn new(context: Arc<Context>, shard: ShardHandle, key: FeedKey) -> Feed {
        Feed { context, shard, key }
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        let mut link = Link::new(&self.context);
        let mut health = Health { feed: &self, failing_since: None, pause: RETRY_MIN };
        loop {
            let Err(error) = self.follow(&mut link, &mut health).await;
            health.fail(&error).await;
        }
    }

    /// Opens a feed on both sides, and logs its rounds until something fails.
    async fn follow(&self, link: &mut Link<'_>, health: &mut Health<'_>) -> Result<Infallible, String> {
        let (context, ranges) = (&*self.context, &self.key.1);
        let (pairing, slots) = (context.pairing(), SlotSet::new(ranges.clone()));
        if context.link_error.lock().is_some() {
            return Err(ENDED.to_owned());
        }
        let open = StandbyStep::Open { epoch: pairing.shard_role.epoch, ranges: ranges.clone() };
        let Reply::Int(number) = self.commit(open, false).await? else { return Err(ENDED.to_owned()) };
        let machine = self.shard.machine(Machine::clone);
        let copied = SlotSet::new(machine.arrivals().iter().map(|(range, _)| *range).collect());
        let (mut inventory, fingerprints, held_bytes) = in_place(move || {
            let inventory = machine.inventory(&slots);
            let fingerprints = inventory.fingerprints();
            let held_bytes = memory_bytes(inventory.keys()).max(memory_bytes(&machine.slice(&slots)));
            (inventory, fingerprints, held_bytes)
        });
        let weight = context.node.batch_bytes_max.min(CHUNK_WEIGHT_MAX);
        let open = Open {
            pair: pairing.position.pair,
            term: pairing.position.term,
            ranges: ranges.clone(),
            fingerprints,
            trusts_versions: pairing.origin != Origin::Diverged
                || copied.covers(&SlotSet::new(ranges.clone())),
            chunk_weight: weight,
        };
        let mut began = (Instant::now(), context.now_ms());
        let Opened { feed, equal, memory_bytes } = link.call(&pairing.remote, Request::Open(open)).await?;
        context.metrics.resyncs.inc();
        inventory.skip(&equal);

        let mut log = Log {
            feed: self,
            number: number.unsigned_abs(),
            sequence: 0,
            frees_memory: memory_bytes < held_bytes,
        };
        let mut source = Puller { link, health, feed, sequence: 0 };
        let mut pages = inventory.pages(weight.min(PAGE_BYTES_MAX));
        let mut round = self.round(&mut source, &mut log, began.1, &mut pages).await?;
        log.frees_memory = false;
        drop(pages);
        drop(Pinned(inventory.into_keys(), self.shard.clone()));
        loop {
            self.wait_for_round(began.0, round).await;
            began = (Instant::now(), context.now_ms());
            round = self.round(&mut source, &mut log, began.1, &mut std::iter::empty()).await?;
        }
    }

    /// Logs one round, each part while the next is fetched. Returns whether it had changes, and the primary's mode.
    async fn round(
        &self,
        source: &mut Puller<'_, '_, '_>,
        log: &mut Log<'_>,
        as_of_ms: u64,
        pages: &mut (dyn Iterator<Item = InventoryPage> + Send),
    ) -> Result<(bool, Mode), String> {
        let first = if source.sequence == 0 { in_place(|| pages.next()) } else { None };
        let (mut part, mut changed) = (source.next(first).await?, false);
        loop {
            part.source.as_of_ms = as_of_ms;
            changed |= !part.chunks.is_empty();
            if part.then == Then::NextRound {
                log.append(&part).await?;
                source.health.succeed();
                return Ok((changed, part.source.mode));
            }
            let page = if part.then == Then::NextPage { in_place(|| pages.next()) } else { None };
            (_, part) = tokio::try_join!(biased; log.append(&part), source.next(page))?;
            source.health.succeed();
        }
    }

    async fn wait_for_round(&self, last: Instant, (changed, mode): (bool, Mode)) {
        loop {
            let pairing = self.context.pairing();
            let awaits_fence =
                pairing.position.role == Role::Promoting && mode != Mode::Fenced(pairing.position.attempt);
            let interval = match (awaits_fence, changed) {
                (true, _) => ROUND_SWITCHOVER,
                (false, true) => ROUND_BUSY,
                (false, false) => ROUND_IDLE,
            };
            match interval.checked_sub(last.elapsed()).filter(|left| !left.is_zero()) {
                Some(left) => self.context.pause(left, pairing.version).await,
                None => return,
            }
        }
    }

    /// Submits a step at once, and returns its reply.
    fn commit(
        &self,
        step: StandbyStep,
        frees_memory: bool,
    ) -> impl Future<Output = Result<Reply, String>> + use<> {
        let (node, shard) = (&self.context.node, self.shard.id().0);
        let command = Command::Transfer(Transfer::Standby(step));
        let fits = frees_memory || !(command.cost().grows() && node.shards.out_of_memory(&node.settings));
        let pending = fits.then(|| self.shard.write(command, None, None));
        async move {
            let problem = match pending {
                None => "has reached maxmemory: raise it".to_owned(),
                Some(pending) => match pending.await {
                    Answer::Reply { reply: Reply::Error(refusal), .. } => {
                        format!("refused a change: {}", cause(&refusal.to_string()))
                    }
                    Answer::Reply { reply, .. } => return Ok(reply),
                    Answer::OutOfSpace => "has a full disk: enlarge its volumes".to_owned(),
                    Answer::TooLarge => {
                        "cannot take an element of this size: delete it on the primary".to_owned()
                    }
                    _ => "is overloaded or has no quorum: see `weir status`".to_owned(),
                },
            };
            Err(format!("ERR shard {shard} of the standby {problem}"))
        }
    }

    fn report(&self, update: impl FnOnce(&mut FeedState)) {
        self.context.feeds.lock().get_mut(&self.key).map(update);
    }
}

/// Fetches the parts of an open feed.
struct Puller<'a, 'l, 'h> {
    link: &'a mut Link<'l>,
    health: &'a mut Health<'h>,
    feed: FeedId,
    sequence: u64,
}

impl Puller<'_, '_, '_> {
    async fn next(&mut self, page: Option<InventoryPage>) -> Result<Part, String> {
        let feed = self.health.feed;
        let request = Request::Next(Next { feed: self.feed, sequence: self.sequence, page });
        let call = encode(&Call { to: feed.context.pairing().remote.cluster_id.clone(), request });
        let mut replied = Instant::now();
        loop {
            match self.link.send(&feed.context.pairing().remote, &call).await {
                Ok(reply) => {
                    feed.context.metrics.received_bytes.add(reply.len() as u64);
                    feed.report(|state| state.received_bytes += reply.len() as u64);
                    if let Some(part) = in_place_if_large(reply.len(), || decode(&reply))? {
                        self.sequence += 1;
                        return Ok(part);
                    }
                    replied = Instant::now();
                }
                Err(error) if is_transient(&error) && replied.elapsed() < RESEND_MAX => {
                    self.health.fail(&error).await
                }
                Err(error) => return Err(error),
            }
        }
    }
}

/// Logs the parts of an open feed.
struct Log<'a> {
    feed: &'a Feed,
    number: u64,
    sequence: u64,
    /// The round ends with less data than the shard holds. It is exempt from `maxmemory`, because nothing else can
    /// delete from a standby.
    frees_memory: bool,
}

impl Log<'_> {
    async fn append(&mut self, part: &Part) -> Result<(), String> {
        let decode = |chunk: &bytes::Bytes| in_place_if_large(chunk.len(), || transfer::decode(chunk));
        let chunks: Result<Vec<_>, _> = part.chunks.iter().map(decode).collect();
        let mut chunks = chunks.map_err(|why| format!("ERR {why}"))?;
        let (ends_round, is_torn) = (part.then == Then::NextRound, planted(Bug::HalfTransaction));
        if is_torn {
            chunks = chunks.into_iter().flatten().map(|fragment| vec![fragment]).collect();
        }
        chunks.extend((ends_round && chunks.is_empty()).then(Vec::new));
        let count = chunks.len();
        for (at, fragments) in chunks.into_iter().enumerate() {
            self.apply(fragments, part.source, ends_round && at + 1 == count || is_torn).await?;
        }
        Ok(())
    }

    async fn apply(
        &mut self,
        fragments: Vec<transfer::Fragment>,
        source: Arrival,
        ends_round: bool,
    ) -> Result<(), String> {
        let step =
            StandbyStep::Apply { feed: self.number, sequence: self.sequence, fragments, source, ends_round };
        self.sequence += 1;
        self.feed.commit(step, self.frees_memory).await.map(drop)
    }
}

impl Health<'_> {
    fn succeed(&mut self) {
        self.pause = RETRY_MIN;
        if self.failing_since.take().is_some() {
            self.feed.report(|state| state.error = None);
        }
    }

    /// Returns when it is time for the next attempt.
    async fn fail(&mut self, error: &str) {
        let is_lasting = self.failing_since.get_or_insert_with(Instant::now).elapsed() >= FAILING_MIN;
        if is_lasting && error != ENDED {
            let (shard, reason) = (self.feed.shard.id().0, cause(error));
            self.feed.report(|state| {
                if state.error.replace(reason.to_owned()).as_deref() != Some(reason) {
                    tracing::warn!(shard, reason, "standby replication is interrupted; retrying");
                }
            });
        }
        sleep(self.pause).await;
        self.pause = (self.pause * 2).min(RETRY_MAX);
    }
}
