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

/// Asks the leader to log receipts for the writes of one call, whose pieces of work have consecutive IDs.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Tracking {
    first: RequestId,
    term: u64,
}

impl Tracking {
    /// Starts `count` pieces of work later.
    pub(super) fn skip(self, count: usize) -> Tracking {
        let sequence = self.first.sequence.wrapping_add(count as u64);
        Tracking { first: RequestId { sequence, ..self.first }, ..self }
    }

    pub(super) fn tag(self, position: usize) -> Tag {
        Tag { request: self.skip(position).first, term: self.term, codec: &REPLY_CODEC }
    }
}

/// The registrations of one call's writes with this node's replica.
#[derive(Default)]
pub(super) struct Recovery {
    pub(super) tracking: Option<Tracking>,
    /// By position in the call.
    expectations: Vec<Option<Expectation>>,
}

/// The steps of migrations and loads are safe to repeat. Waiting for their receipts would keep slots frozen for longer.
fn is_recovered(work: &Forwarded) -> bool {
    !work.is_read() && !matches!(work, Forwarded::Write(Command::Transfer(_), _))
}

impl Recovery {
    /// Registers nothing unless this node has a replica of the shard that follows `leader`.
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
            let blocks = work.ends().is_some();
            // A read between writes cannot be repeated after them.
            (is_recovered(work) || matches!(order.path(position), Path::Pipelined(_)))
                .then(|| replica.expect(tracking.tag(position), blocks, backlog.clone()))
        };
        Recovery { tracking: Some(tracking), expectations: work.iter().enumerate().map(expect).collect() }
    }

    pub(super) fn expects(&self, position: usize) -> bool {
        matches!(self.expectations.get(position), Some(Some(_)))
    }

    /// As [`Recovery::outcome`]. A read without a known reply counts as not done.
    pub(super) async fn outcome_of_read(&mut self, position: usize, until: Instant) -> Tried {
        match self.outcome(position, until).await {
            Tried::Answered(Answer::Unknown) => Tried::Moved,
            known => known,
        }
    }

    /// The outcome of the write at `position`, as far as the replica shows it by `until`.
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
