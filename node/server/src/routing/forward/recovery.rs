//! Recovers the replies to forwarded writes from this node's replica when the leader dies. See ADR 0035.

use super::order::{Order, Path};
use super::wire::REPLY_CODEC;
use super::{Forwarded, Forwarder, Tried};
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicU64, Ordering};
use weir_cluster::ShardId;
use weir_cluster::level::Feature;
use weir_env::time::{Instant, timeout_at};
use weir_raft::NodeId;
use weir_shard::Answer;
use weir_shard::{Expectation, Tag};
use weir_stream::Command;
use weir_stream::receipt::RequestId;

/// Issues the IDs of this process's forwarded writes.
pub(crate) struct RequestIds {
    origin: u64,
    next: AtomicU64,
}

impl RequestIds {
    /// `run_id` is the random hexadecimal ID of this process.
    pub(crate) fn new(run_id: &str) -> RequestIds {
        let digits = run_id.chars().filter_map(|digit| digit.to_digit(16));
        let origin = digits.fold(0, |origin, digit| origin << 4 | u64::from(digit));
        RequestIds { origin, next: AtomicU64::new(0) }
    }
}

/// Asks the leader to log receipts for the writes of one call, whose commands have consecutive IDs.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Tracking {
    first: RequestId,
    term: u64,
}

impl Tracking {
    /// The tracking for the rest of the call after `count` commands.
    pub(super) fn skip(self, count: usize) -> Tracking {
        let sequence = self.first.sequence.wrapping_add(count as u64);
        Tracking { first: RequestId { sequence, ..self.first }, ..self }
    }

    pub(super) fn tag(self, position: usize) -> Tag {
        Tag { request: self.skip(position).first, term: self.term, codec: &REPLY_CODEC }
    }
}

/// Watches this node's replica for the receipts of one call's writes.
#[derive(Default)]
pub(super) struct Recovery {
    pub(super) tracking: Option<Tracking>,
    /// The expected receipt of each command, if it has one.
    expectations: Vec<Option<Expectation>>,
}

/// Whether the outcome of `work` is recovered from a receipt. The steps of migrations and loads are not: they are safe to
/// repeat, and waiting for their receipts would keep slots frozen for longer.
fn is_recovered(work: &Forwarded) -> bool {
    !work.is_read() && !matches!(work, Forwarded::Write(Command::Transfer(_), _))
}

impl Recovery {
    /// Registers the writes of `work` with the local replica. Does nothing unless that replica exists and follows `leader`.
    pub(super) fn prepare(
        forwarder: &Forwarder,
        leader: NodeId,
        shard: ShardId,
        work: &[Forwarded],
    ) -> Recovery {
        let router = &forwarder.router;
        if !work.iter().any(is_recovered) || !router.topology.map().level().has(Feature::Receipts) {
            return Recovery::default();
        }
        let Some(replica) = router.shards.get(shard) else { return Recovery::default() };
        let status = replica.group().status();
        let term = match &*status.borrow() {
            status if status.leader == Some(leader) && status.stopped.is_none() => status.term,
            _ => return Recovery::default(),
        };
        let ids = &forwarder.request_ids;
        let sequence = ids.next.fetch_add(work.len() as u64, Ordering::Relaxed);
        let tracking = Tracking { first: RequestId { origin: ids.origin, sequence }, term };
        let backlog = forwarder.backlog(work.len());
        let order = Order::of(work);
        let expect = |(position, work): (usize, &Forwarded)| {
            let blocks = work.blocks_until().is_some();
            // A read between writes needs a receipt too, because it cannot be repeated once the later writes are applied.
            (is_recovered(work) || matches!(order.path(position), Path::Pipelined(_)))
                .then(|| replica.expect(tracking.tag(position), blocks, backlog.clone()))
        };
        Recovery { tracking: Some(tracking), expectations: work.iter().enumerate().map(expect).collect() }
    }

    pub(super) fn expects(&self, position: usize) -> bool {
        matches!(self.expectations.get(position), Some(Some(_)))
    }

    /// Like [`Recovery::outcome`], but a read whose reply cannot be recovered is retried.
    pub(super) async fn outcome_of_read(&mut self, position: usize, until: Instant) -> Tried {
        match self.outcome(position, until).await {
            Tried::Answered(Answer::Unknown) => Tried::Moved,
            known => known,
        }
    }

    /// The outcome of the write at `position`. It is unknown if the local replica has not shown it by `until`.
    pub(super) async fn outcome(&mut self, position: usize, until: Instant) -> Tried {
        let Some(Some(expectation)) = self.expectations.get_mut(position) else {
            return Tried::Answered(Answer::Unknown);
        };
        match timeout_at(until, expectation.outcome()).await.unwrap_or(Answer::Unknown) {
            Answer::Moved => Tried::Moved,
            answer => Tried::Answered(answer),
        }
    }
}
