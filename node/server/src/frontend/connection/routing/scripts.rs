//! Turns EVAL and FCALL into an invocation for a shard, and runs scripts that declare no key.

use crate::client::Client;
use crate::frontend::connection::pipeline::outcome::Done;
use crate::frontend::connection::pipeline::request::{ShardRequest, send};
use crate::frontend::connection::reach::{has_databases, one_shard};
use crate::node::Node;
use crate::routing::router::Access;
use crate::session::Session;
use std::sync::Arc;
use weir_cluster::functions::NO_CLUSTER;
use weir_command::error;
use weir_command::errors::OUT_OF_MEMORY;
use weir_command::request::scripts::ScriptCall;
use weir_env::time::Instant;
use weir_script::progress::{End, Progress, steps_max};
use weir_script::{Reach, Runnable};
use weir_stream::{Database, Machine, Reply, Slot, Trial};

/// Finds the script of `call`, checks its flags, and adds the context that a shard needs to run it. `out_of_memory` says
/// whether this node is above `maxmemory`.
pub(crate) fn invocation(
    node: &Node,
    session: &Session,
    call: ScriptCall,
    slot: Option<Slot>,
    database: Database,
    out_of_memory: bool,
) -> Result<Arc<weir_script::Invocation>, Reply> {
    let source = call.text.source(node)?;
    if out_of_memory && source.needs_memory() {
        return Err(error(OUT_OF_MEMORY));
    }
    if source.has_flag(NO_CLUSTER) && !session.forwards {
        return Err(error("ERR Can not run script on cluster, 'no-cluster' flag is set."));
    }
    if call.read_only && source.declares_writes() {
        return Err(error("ERR Can not execute a script with write flag using *_ro command."));
    }
    let reach = match slot {
        _ if one_shard(node, session) => Reach::Shard,
        Some(slot) => slot.into(),
        None => Reach::Unknown,
    };
    Ok(Arc::new(weir_script::Invocation {
        source,
        keys: call.keys,
        args: call.args,
        read_only: call.read_only,
        user: session.user.clone(),
        reach,
        database: has_databases(node, session).then_some(database),
        out_of_memory,
    }))
}

/// Runs a script that declares no key, on an empty state. If it accesses a key, it runs again at that key's shard.
pub(super) async fn run_without_keys(
    node: Arc<Node>,
    client: Arc<Client>,
    job: Arc<weir_script::Invocation>,
    access: Access,
    bytes: usize,
    until: Instant,
) -> Done {
    // On a standby, the script must see the primary's time, which only the shards have.
    let shard = node.topology.map().pairing.is_secondary().then(|| node.shards.all().pop()).flatten();
    let now_ms = shard.map_or_else(|| node.stamp_clock.now_ms(), |shard| shard.now_ms());
    let (scripts, running) = (node.scripts.clone(), job.clone());
    let steps_max = steps_max(node.settings.busy_reply_threshold.size());
    let run = move || {
        let progress = Progress::up_to(steps_max);
        scripts.show(&progress);
        // This state owns no slot, so the first access to a key stops the script.
        let mut trial = Trial::new(Machine::new(), now_ms);
        scripts.script(&running, &mut trial, false, &progress)
    };
    match node.env.spawn.compute("script", run).await {
        Ok((Err((End::Elsewhere(slot), _)), _)) => {
            let placed = Arc::new(weir_script::Invocation { reach: Reach::Slot(slot), ..job.again() });
            let _recording = node.scripts.recorder().follow(&job, &placed);
            send(
                node,
                client,
                Slot(slot),
                ShardRequest::Script(Runnable::Script(placed), access),
                bytes,
                until,
            )
            .await
        }
        Ok((reply, messages)) => {
            node.scripts.publish(messages);
            Done::reply(reply.unwrap_or_else(|(_, why)| why))
        }
        Err(_) => Done::reply(error("ERR the script could not be run")),
    }
}
