//! Fills the history from periodic listings, and serves it.

use super::Lister;
use super::gather::{databases, merge, readable};
use super::history::{INTERVAL, SeriesName};
use super::messages::Request;
use std::sync::Arc;
use weir_admin::{ChartPoint, StreamOrder, StreamQuery, StreamReport};
use weir_cluster::acl::check::Checked;
use weir_cluster::level::Feature;
use weir_env::time::{Duration, sleep};
use weir_stream::Database;

/// The sampler pauses for this multiple of a sample's cost, which keeps it under 0.2% of a core per node.
const PAUSE_PER_COST: u32 = 500;
/// The number of streams that are sampled by backlog, and again by length.
const STREAMS_MAX: usize = 100;

impl Lister {
    /// Samples for as long as it is polled.
    pub(crate) async fn record_history(self: &Arc<Self>) {
        let (mut pause, mut last_cost_us) = (INTERVAL, 0);
        loop {
            sleep(pause).await;
            let Some(StreamReport { mut list, mut work }) = self.top(StreamOrder::Backlog).await else {
                continue;
            };
            if list.totals.streams > STREAMS_MAX as u64
                && let Some(longest) = self.top(StreamOrder::Length).await
            {
                list.cost_us += longest.list.cost_us;
                list.streams.extend(longest.list.streams);
                work.extend(longest.work);
            }
            self.history.lock().record(&list, &work);
            // One slow sample may be a stall, which is when the history matters most.
            let cost_us = std::mem::replace(&mut last_cost_us, list.cost_us).min(list.cost_us);
            pause = INTERVAL.max(Duration::from_micros(cost_us) * PAUSE_PER_COST);
        }
    }

    async fn top(self: &Arc<Self>, sort: StreamOrder) -> Option<StreamReport> {
        self.topology.map().level().require(Feature::OneServer).ok()?;
        let query = StreamQuery { sort, count: STREAMS_MAX, ..StreamQuery::default() };
        let (databases, now_ms) = (Database::all().collect(), self.clock.now_ms());
        let request =
            Request { query, databases, readable: None, now_ms, shards: Vec::new(), with_work: true };
        let (parts, missing) = self.gather(&request).await.ok()?;
        merge(&request, parts, missing).ok()
    }

    /// The caller checks the access to a stream. The totals are empty unless `user` may read every stream.
    pub(crate) fn history(&self, user: &Checked, name: &SeriesName) -> Vec<ChartPoint> {
        let sees_all = readable(user).is_none()
            && databases(user, &StreamQuery::default()).len() == usize::from(Database::COUNT);
        if name.is_some() || sees_all { self.history.lock().samples(name) } else { Vec::new() }
    }
}
