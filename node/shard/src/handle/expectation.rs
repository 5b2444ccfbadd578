//! Lets a forwarding node wait for the receipt of a write in its own replica, or ask another.
//! See `state/receipts.rs`.

use crate::handle::ShardHandle;
use crate::memory::backlog::Backlog;
use crate::payloads;
use crate::request::tag::Tag;
use crate::request::{Answer, AnswerSender, submit};
use crate::state::Core;
use crate::state::receipts::Expected;
use std::sync::Arc;
use tokio::sync::oneshot;
use weir_env::time::{Duration, sleep};
use weir_stream::Command;
use weir_stream::receipt::RequestId;

/// How often a fence checks whether the commands of its call have ended.
const FENCE_POLL: Duration = Duration::from_millis(20);

/// A forwarded call whose receipts the replica watches for. Dropping it stops the watching.
pub struct Expectation {
    core: Arc<Core>,
    request: RequestId,
    /// The position whose outcome was last asked for, and its channel.
    watched: Option<(usize, oneshot::Receiver<Answer>)>,
}

impl ShardHandle {
    /// Registers a write before it is sent to the leader with `tag`. `backlog` bounds the replies of one call.
    pub fn expect(&self, tag: Tag, blocks: bool, backlog: Option<Arc<Backlog>>) -> Expectation {
        self.expect_call(tag, 1, blocks, backlog)
    }

    /// Like [`Self::expect`], for `count` commands with consecutive IDs.
    #[doc(hidden)]
    pub fn expect_call(
        &self,
        first: Tag,
        count: usize,
        blocks: bool,
        backlog: Option<Arc<Backlog>>,
    ) -> Expectation {
        let core = self.0.core.clone();
        core.receipts.expect(Expected::new(first, count, blocks, backlog), || core.status.is_stopped());
        Expectation { core, request: first.request, watched: None }
    }

    /// Makes sure that no more of a forwarded call can be applied, and returns the outcomes of its `count` commands.
    /// The index `floor` was committed before the call was sent. Returns `None` if this replica cannot tell, or not yet.
    #[doc(hidden)]
    pub async fn fence_call(&self, first: Tag, count: usize, floor: u64) -> Option<Vec<Answer>> {
        let core = &self.0.core;
        if !core.receipts.is_past(first.term) {
            if !self.leads_in(first.term) {
                return None;
            }
            let running = core.fences.fence(first);
            while running.strong_count() > 1 {
                sleep(FENCE_POLL).await;
            }
            // A command that has timed out may still commit, but not after an entry that is proposed now.
            let writes = self.0.queues.read().as_ref()?.writes.downgrade();
            let barrier = submit(&writes, Command::ExpireDue { keys: Vec::new() }).await;
            if !matches!(barrier, Some(Answer::Reply { index: 1.., .. })) {
                return None;
            }
        }
        let mut all = Vec::new();
        for answer in core.receipts.outcomes(first, count, floor)? {
            all.push(match payloads::complete(answer) {
                Ok(answer) => answer,
                Err(from_disk) => from_disk.await.unwrap_or(Answer::Unknown),
            });
        }
        Some(all)
    }

    fn leads_in(&self, term: u64) -> bool {
        let receiver = self.0.group.status();
        let status = receiver.borrow();
        status.is_leader && status.term == term
    }

    /// Returns `false` if the request belongs to a fenced call. Otherwise a later fence waits for `sender`.
    pub(super) fn pass_fence(&self, tag: Option<Tag>, sender: &mut AnswerSender) -> bool {
        let Some(tag) = tag else { return true };
        let Some(token) = self.0.core.fences.admit(tag) else { return false };
        sender.hold_running(token);
        true
    }
}

impl Expectation {
    /// Waits until the log shows the reply, or that the write was not applied ([`Answer::Moved`]). Without a receipt,
    /// that takes until another leader is elected.
    pub async fn outcome(&mut self) -> Answer {
        self.outcome_at(0).await
    }

    /// Like [`Self::outcome`], for the command at `position` in the call.
    #[doc(hidden)]
    pub async fn outcome_at(&mut self, position: usize) -> Answer {
        self.watched.take_if(|(watched, receiver)| *watched != position || receiver.is_terminated());
        let (_, receiver) =
            self.watched.get_or_insert_with(|| (position, self.core.receipts.watch(self.request, position)));
        loop {
            match payloads::complete((&mut *receiver).await.unwrap_or(Answer::Unknown)) {
                Ok(answer) => return answer,
                Err(from_disk) => *receiver = from_disk,
            }
        }
    }
}

impl Drop for Expectation {
    fn drop(&mut self) {
        self.core.receipts.cancel(self.request);
    }
}
