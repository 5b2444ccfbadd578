//! Fetches the parts of a feed, and reports failures that persist.

use crate::context::{Context, FeedKey};
use crate::error::Error;
use crate::link::Link;
use crate::protocol::{Added, Audit, Call, FeedId, Next, Open, Opened, Part, Request, decode, encode};
use weir_env::in_place_if_large;
use weir_env::time::{Duration, Instant, sleep};
use weir_stream::transfer::InventoryPage;

/// How long a failed request for a part is retried, also at the other addresses, before the feed is opened
/// again.
const RESEND_MAX: Duration = Duration::from_secs(20);
/// The pause after a failure doubles between these bounds.
const RETRY_MIN: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(1);
/// Failures are reported once they have lasted this long. An election takes less.
const FAILING_MIN: Duration = Duration::from_secs(3);

/// Fetches the parts of successive feeds for the same slots, and keeps the retry state between them.
pub(super) struct Puller<'a> {
    context: &'a Context,
    key: &'a FeedKey,
    link: Link<'a>,
    /// The open feed, and the number of its next part.
    feed: Option<(FeedId, u64)>,
    failing_since: Option<Instant>,
    pause: Duration,
    /// The number of times that the primary has run out of memory during the current round.
    restarts: u32,
}

impl<'a> Puller<'a> {
    pub(super) fn new(context: &'a Context, key: &'a FeedKey) -> Puller<'a> {
        Puller {
            context,
            key,
            link: Link::new(context),
            feed: None,
            failing_since: None,
            pause: RETRY_MIN,
            restarts: 0,
        }
    }

    pub(super) async fn open(&mut self, open: Open) -> Result<Opened, Error> {
        let opened: Opened = self.link.call(&self.context.pairing().remote, Request::Open(open)).await?;
        self.feed = Some((opened.feed, 0));
        self.context.metrics.resyncs.inc();
        Ok(opened)
    }

    pub(super) async fn next(
        &mut self,
        page: Option<InventoryPage>,
        audit: Option<Audit>,
    ) -> Result<Part, Error> {
        let (context, (feed, sequence)) = (self.context, self.feed.ok_or(Error::Ended)?);
        let request = Request::Next(Next { feed, sequence, page, audit: Added(Some(audit)) });
        let call = encode(&Call { to: context.pairing().remote.cluster_id.clone(), request });
        let mut replied = Instant::now();
        loop {
            match self.link.send(&context.pairing().remote, &call).await {
                Ok(reply) => {
                    context.metrics.received_bytes.add(reply.len() as u64);
                    context.update_feed(self.key, |state| state.received_bytes += reply.len() as u64);
                    if let Some(part) = in_place_if_large(reply.len(), || decode(&reply))? {
                        self.feed = Some((feed, sequence + 1));
                        return Ok(part);
                    }
                    replied = Instant::now();
                }
                Err(error) if error.is_transient() && replied.elapsed() < RESEND_MAX => {
                    self.fail(error).await
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Records progress. Call it when changes have been logged, or when a round `has_ended`.
    pub(super) fn succeed(&mut self, has_ended: bool) {
        (self.pause, self.failing_since) = (RETRY_MIN, None);
        self.restarts = if has_ended { 0 } else { self.restarts };
        self.context.update_feed(self.key, |state| {
            state.error.take_if(|error| has_ended || *error != Error::PrimaryMemory)
        });
    }

    /// Records a failure, and waits until the next attempt is due.
    pub(super) async fn fail(&mut self, error: Error) {
        let is_lasting = self.failing_since.get_or_insert_with(Instant::now).elapsed() >= FAILING_MIN;
        self.restarts += u32::from(error == Error::PrimaryMemory);
        let is_reported = match error {
            Error::Ended => false,
            Error::RolledBack => true,
            Error::PrimaryMemory => self.restarts > 1,
            _ => is_lasting,
        };
        self.context.update_feed(self.key, |state| {
            // A rollback stays reported, so that it is still known after the operator has stopped the primary to force
            // a promotion.
            if is_reported && state.error != Some(Error::RolledBack) && state.error.replace(error.clone()).as_ref() != Some(&error) {
                tracing::warn!(shard = self.key.0.0, reason = %error, "standby replication is interrupted; retrying");
            }
        });
        sleep(self.pause).await;
        self.pause = (self.pause * 2).min(RETRY_MAX);
    }
}
