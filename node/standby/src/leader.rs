//! What a node does for the shards that it leads: logs the cluster's role, and on a standby runs the feeds.

use crate::context::{Context, FeedKey, FeedState, Task};
use crate::feed::Feed;
use std::collections::BTreeMap;
use std::sync::Arc;
use weir_cluster::map::pairing::Role;
use weir_env::time::{Duration, timeout};
use weir_shard::ShardHandle;
use weir_stream::Command;
use weir_stream::transfer::{SlotSet, StandbyStep, Transfer};

/// A shard's slots and role can change without a change of the topology.
const RECHECK: Duration = Duration::from_millis(250);

/// A running feed. Dropping it aborts the feed's task.
struct Running {
    _task: Task,
    context: Arc<Context>,
    key: FeedKey,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.context.feeds.lock().remove(&self.key);
    }
}

pub(crate) async fn run(context: &Arc<Context>) {
    let mut changed = context.node.topology.changed();
    let mut running = BTreeMap::<FeedKey, Running>::new();
    loop {
        changed.borrow_and_update();
        let (pairing, led) = (context.pairing(), context.node.shards.led());
        // An idle shard needs this write to log the new role. A busy shard would log it with its next batch
        // anyway.
        let outdated = led
            .iter()
            .filter(|shard| shard.machine(|machine| machine.role().epoch) < pairing.shard_role.epoch);
        let set_role = Command::Transfer(Transfer::Standby(StandbyStep::SetRole(pairing.shard_role)));
        let logged: Vec<_> = outdated.map(|shard| shard.write(set_role.clone(), None, None)).collect();
        let _ = timeout(RECHECK, futures_util::future::join_all(logged)).await;

        let follows = matches!(pairing.position.role, Role::Standby | Role::Promoting);
        let wanted = if follows { feeds(context, &led) } else { BTreeMap::new() };
        running.retain(|key, _| wanted.contains_key(key));
        for (key, shard) in wanted {
            running.entry(key).or_insert_with_key(|key| {
                context.feeds.lock().insert(key.clone(), FeedState::default());
                let feed = Feed::new(context.clone(), shard.clone(), key.clone());
                Running {
                    _task: context.spawn("standby-feed", feed.run()),
                    context: context.clone(),
                    key: key.clone(),
                }
            });
        }
        drop(led);
        match pairing.version {
            0 => drop(changed.changed().await),
            _ => drop(timeout(RECHECK, changed.changed()).await),
        }
    }
}

/// Returns the feeds that this node should run: one for each pair of a shard that it leads and a shard of the
/// primary that have slots in common.
fn feeds<'a>(context: &Context, led: &'a [ShardHandle]) -> BTreeMap<FeedKey, &'a ShardHandle> {
    let mut feeds = BTreeMap::new();
    let Some(heard) = context.heard() else { return feeds };
    for shard in led {
        let own = shard.machine(|machine| machine.owned_slots());
        for theirs in &heard.summary.shards {
            let common = own.intersection(&SlotSet::new(theirs.clone()));
            feeds.extend((!common.is_empty()).then(|| ((shard.id(), common.ranges().to_vec()), shard)));
        }
    }
    feeds
}
