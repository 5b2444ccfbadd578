//! The `timeout` setting, which closes idle connections.

use super::pipeline::Pipeline;
use crate::node::Node;
use crate::session::Session;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use weir_env::mark;
use weir_env::time::{Instant, Sleep, sleep_until};

/// Wakes a connection when it may have been idle for too long.
#[derive(Default)]
pub(super) struct IdleTimer {
    /// The timer, with the value of `timeout` that it was started for.
    timer: Option<(Duration, Pin<Box<Sleep>>)>,
}

impl IdleTimer {
    /// Returns `Ready` once the client has sent nothing for `timeout`, unless it has a subscription or a command in flight.
    pub(super) fn poll_expired(
        &mut self,
        cx: &mut Context<'_>,
        node: &Node,
        session: &Session,
        pipeline: &Pipeline,
    ) -> Poll<()> {
        let limit = Duration::from_secs(node.settings.timeout.size() as u64);
        if limit.is_zero() {
            self.timer = None;
            return Poll::Pending;
        }
        // CONFIG SET may have changed the limit since the timer was started.
        self.timer.take_if(|(known, _)| *known != limit);
        let start = || (limit, Box::pin(sleep_until(Instant::now() + limit)));
        let (_, timer) = self.timer.get_or_insert_with(start);
        loop {
            ready!(timer.as_mut().poll(cx));
            let idle_for = node.env.clock.mono().saturating_sub(session.client.state().active);
            let is_subscribed = session.subscriptions.count(None) > 0;
            if pipeline.is_empty() && !is_subscribed && idle_for >= limit {
                mark!("idle client is closed");
                return Poll::Ready(());
            }
            let next = limit.saturating_sub(idle_for).max(Duration::from_secs(1));
            timer.as_mut().reset(Instant::now() + next);
        }
    }
}
