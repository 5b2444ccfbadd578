//! Lets a forwarding node wait for the receipt of a write in its own replica. See `state/receipts.rs`.

use crate::handle::ShardHandle;
use crate::memory::backlog::Backlog;
use crate::payloads;
use crate::request::tag::Tag;
use crate::request::{Answer, AnswerSender};
use crate::state::Core;
use std::sync::Arc;
use tokio::sync::oneshot;
use weir_stream::receipt::RequestId;

/// A forwarded write whose receipt the replica watches for. Dropping it stops the watching.
pub struct Expectation {
    core: Arc<Core>,
    request: RequestId,
    receiver: oneshot::Receiver<Answer>,
}

impl ShardHandle {
    /// Registers a write before it is sent to the leader with `tag`. `backlog` bounds the replies of one call.
    pub fn expect(&self, tag: Tag, blocks: bool, backlog: Option<Arc<Backlog>>) -> Expectation {
        let (core, (sender, receiver)) = (self.0.core.clone(), oneshot::channel());
        core.receipts.expect(tag, blocks, AnswerSender::new(sender, backlog), || core.status.is_stopped());
        Expectation { core, request: tag.request, receiver }
    }
}

impl Expectation {
    /// Waits until the log shows the reply, or that the write was not applied ([`Answer::Moved`]). Without a receipt,
    /// that takes until another leader is elected.
    pub async fn outcome(&mut self) -> Answer {
        loop {
            match payloads::complete((&mut self.receiver).await.unwrap_or(Answer::Unknown)) {
                Ok(answer) => return answer,
                Err(from_disk) => self.receiver = from_disk,
            }
        }
    }
}

impl Drop for Expectation {
    fn drop(&mut self) {
        self.core.receipts.cancel(self.request);
    }
}
