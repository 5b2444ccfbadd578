//! Recovers the replies to forwarded writes from this node's replica or by an inquiry, whichever is first. See ADR 0035.

use super::inquiry::Inquiry;
use super::order::{Order, Path};
use super::wire::Tracking;
use super::{Forwarded, Forwarder, Tried};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use weir_cluster::ShardId;
use weir_cluster::level::Feature;
use weir_env::time::{Instant, timeout_at};
use weir_raft::NodeId;
use weir_shard::Answer;
use weir_shard::{Expectation, Tag};
use weir_stream::Command;
use weir_stream::transfer::Transfer;

/// Issues the IDs of this process's forwarded writes. Each call in flight has an origin of its own, so replicas
/// need to remember only the last call of each origin.
pub(crate) struct RequestIds {
    next_origin: AtomicU64,
    /// The origins that are not in use, each with the number of its next call.
    idle: Mutex<Vec<(u64, u64)>>,
    /// For each shard, a term and an index that the leader of that term has reported as applied.
    floors: Mutex<BTreeMap<ShardId, (u64, u64)>>,
}

impl RequestIds {
    /// The origins of a process lie within this distance above its first. Leaders rely on that to recognize its requests.
    pub(super) const ORIGINS_MAX: u64 = 1 << 32;

    /// The first origin of the process with `run_id`.
    pub(super) fn first_origin(run_id: &str) -> u64 {
        RequestIds::new(run_id).next_origin.into_inner()
    }

    /// `run_id` is the random hexadecimal ID of this process.
    pub(crate) fn new(run_id: &str) -> RequestIds {
        let digits = run_id.chars().filter_map(|digit| digit.to_digit(16));
        let origin = digits.fold(0, |origin, digit| origin << 4 | u64::from(digit));
        RequestIds { next_origin: AtomicU64::new(origin), idle: Mutex::default(), floors: Mutex::default() }
    }
}

/// Finds the outcome of one call's writes.
pub(super) struct Recovery<'a> {
    forwarder: &'a Forwarder,
    pub(super) tracking: Option<Tracking>,
    /// The call's origin and number.
    call: Option<(u64, u64)>,
    /// Whether each command gets a receipt.
    has_receipt: Vec<bool>,
    /// Set if this node's replica watches for the receipts.
    expectation: Option<Expectation>,
    /// Set if all nodes serve inquiries.
    inquiry: Option<Inquiry>,
    /// The results of the inquiry that are not used yet. Empty until it has succeeded.
    reported: Vec<Option<Tried>>,
}

impl Drop for Recovery<'_> {
    fn drop(&mut self) {
        if let Some((origin, call)) = self.call {
            self.forwarder.request_ids.idle.lock().push((origin, call + 1));
        }
    }
}

/// Whether the outcome of `work` is recovered from a receipt. The steps of migrations and loads are not: they are safe to
/// repeat, and waiting for their receipts would keep slots frozen for longer.
fn is_recovered(work: &Forwarded) -> bool {
    !work.is_read() && !matches!(work, Forwarded::Write(Command::Transfer(_), _))
}

fn is_flush(work: &Forwarded) -> bool {
    matches!(work, Forwarded::Write(Command::Transfer(Transfer::Flush | Transfer::FlushAll), _))
}

impl<'a> Recovery<'a> {
    /// Gives the commands of `work` their IDs, and registers them with the local replica if that follows `leader`. A session
    /// and the count of stalls travel with the IDs, so a session's commands and flushes get them even if none is recovered.
    pub(super) fn prepare(
        forwarder: &'a Forwarder,
        leader: NodeId,
        shard: ShardId,
        work: &[Forwarded],
        has_session: bool,
    ) -> Self {
        let (router, ids) = (&forwarder.router, &forwarder.request_ids);
        let mut recovery = Recovery {
            forwarder,
            tracking: None,
            call: None,
            has_receipt: Vec::new(),
            expectation: None,
            inquiry: None,
            reported: Vec::new(),
        };
        let level = router.topology.map().level();
        if !(has_session || work.iter().any(|work| is_recovered(work) || is_flush(work)))
            || !level.has(Feature::Receipts)
            || work.len() > Tag::CALL_COMMANDS_MAX
        {
            return recovery;
        }
        let following = router.shards.get(shard).and_then(|replica| {
            let receiver = replica.group().status();
            let status = receiver.borrow();
            (status.leader == Some(leader) && status.stopped.is_none()).then_some((replica, status.term))
        });
        let (term, floor) = match &following {
            Some((replica, term)) => (*term, replica.reflected_index()),
            None if level.has(Feature::Level9) => {
                let term = router.topology.view().leadership(shard).term;
                let known = ids.floors.lock().get(&shard).copied();
                (term, known.filter(|known| known.0 == term).map_or(0, |known| known.1))
            }
            None => return recovery,
        };
        let idle = ids.idle.lock().pop();
        let (origin, call) = idle.unwrap_or_else(|| (ids.next_origin.fetch_add(1, Ordering::Relaxed), 0));
        // A blocking command runs alone.
        let blocks = matches!(work, [Forwarded::Write(_, Some(_))]);
        let first = Tag::first_request(origin, call, blocks);
        let tracking =
            Tracking { first, term, lacks_replica: following.is_none(), session: None, seen_stalls: None };
        let order = Order::of(work);
        // A read between writes needs a receipt too, because it cannot be repeated once the later writes are applied.
        recovery.has_receipt = (0..work.len())
            .map(|at| is_recovered(&work[at]) || matches!(order.path(at), Path::Pipelined(_)))
            .collect();
        if let Some((replica, _)) = following {
            let backlog = forwarder.backlog(work.len());
            recovery.expectation = Some(replica.expect_call(tracking.tag(0), work.len(), blocks, backlog));
        }
        let inquiry = Inquiry { shard, first, count: work.len() as u16, term, floor };
        recovery.inquiry = level.has(Feature::Level9).then_some(inquiry);
        recovery.tracking = Some(tracking);
        recovery.call = Some((origin, call));
        recovery
    }

    /// Remembers the index in the leader's reply, since later calls can only be logged after it.
    pub(super) fn note_reflected(&self, reflected: Option<u64>) {
        if self.expectation.is_none()
            && let (Some(inquiry), Some(index)) = (self.inquiry, reflected)
        {
            let mut floors = self.forwarder.request_ids.floors.lock();
            let floor = floors.entry(inquiry.shard).or_default();
            *floor = (inquiry.term, index).max(*floor);
        }
    }

    pub(super) fn expects(&self, position: usize) -> bool {
        self.has_receipt.get(position) == Some(&true)
    }

    /// Like [`Recovery::outcome`], but a read whose reply cannot be recovered is retried.
    pub(super) async fn outcome_of_read(&mut self, position: usize, until: Instant) -> Tried {
        match self.outcome(position, until).await {
            Tried::Answered(Answer::Unknown) => Tried::Moved,
            known => known,
        }
    }

    /// The outcome of the write at `position`. It is unknown if no replica has shown it by `until`.
    pub(super) async fn outcome(&mut self, position: usize, until: Instant) -> Tried {
        if !self.expects(position) {
            return Tried::Answered(Answer::Unknown);
        }
        let expectation = self.expectation.as_mut();
        let (forwarder, inquiry, reported) = (self.forwarder, self.inquiry, &mut self.reported);
        let local = async move { known(Tried::from(expectation?.outcome_at(position).await)) };
        let remote = async move {
            if reported.is_empty() {
                *reported = Box::pin(forwarder.inquire(inquiry?)).await.into_iter().map(known).collect();
            }
            reported.get_mut(position)?.take()
        };
        let first_known = async move {
            tokio::select! {
                biased;
                Some(tried) = local => tried,
                Some(tried) = remote => tried,
                else => Tried::Answered(Answer::Unknown),
            }
        };
        timeout_at!(until, Box::pin(first_known)).await.unwrap_or(Tried::Answered(Answer::Unknown))
    }
}

fn known(tried: Tried) -> Option<Tried> {
    (!matches!(tried, Tried::Answered(Answer::Unknown))).then_some(tried)
}
