//! From EVAL to the shard that runs it.

use crate::client::Client;
use crate::frontend::connection::Connection;
use crate::frontend::connection::pipeline::class::Class;
use crate::frontend::connection::pipeline::in_flight::{Done, ShardRequest, Stage, send};
use crate::node::Node;
use crate::routing::router::Access;
use crate::session::{Queued, Transaction};
use bytes::Bytes;
use std::sync::Arc;
use weir_cluster::functions::NO_CLUSTER;
use weir_command::error;
use weir_command::errors::OUT_OF_MEMORY;
use weir_command::request::scripts::ScriptCall;
use weir_command::table::Row;
use weir_env::time::Instant;
use weir_script::progress::{End, Progress, steps_max};
use weir_script::{Exec, Reach, Runnable, Step};
use weir_stream::{Command, Database, Machine, Op, Reply, Slot, Trial};

impl Connection {
    /// Starts a script where its keys are.
    pub(crate) fn script(&mut self, row: &'static Row, call: ScriptCall, slot: Option<Slot>, bytes: usize) {
        let job = match self.invocation(call, slot, self.session.database) {
            Ok(job) => job,
            Err(refused) => return self.answer(row.name, refused),
        };
        let access = self.script_access(&job);
        match (slot, job.reach) {
            (None, Reach::Unknown) => {
                let until = Instant::now() + self.node.router.hold_max();
                let task =
                    without_keys(self.node.clone(), self.session.client.clone(), job, access, bytes, until);
                self.push(row.name, Stage::Future(Box::pin(task)), Class::Alone, false, None);
            }
            // One shard has all slots.
            (slot, _) => self.submit(
                row,
                Some(slot.unwrap_or(Slot(0))),
                ShardRequest::Script(Runnable::Script(job), access),
                bytes,
                None,
            ),
        }
    }

    /// What a shard needs to know of a call.
    pub(crate) fn invocation(
        &mut self,
        call: ScriptCall,
        slot: Option<Slot>,
        database: Database,
    ) -> Result<Arc<weir_script::Invocation>, Reply> {
        let source = call.text.source(&self.node)?;
        let out_of_memory = self.memory.is_exceeded;
        if out_of_memory && source.needs_memory() {
            return Err(error(OUT_OF_MEMORY));
        }
        if source.has_flag(NO_CLUSTER) && self.lane.is_none() {
            return Err(error("ERR Can not run script on cluster, 'no-cluster' flag is set."));
        }
        if call.read_only && source.declares_writes() {
            return Err(error("ERR Can not execute a script with write flag using *_ro command."));
        }
        let reach = match slot {
            _ if self.one_shard() => Reach::Shard,
            Some(slot) => slot.into(),
            None => Reach::Unknown,
        };
        let job = Arc::new(weir_script::Invocation {
            source,
            keys: call.keys,
            args: call.args,
            read_only: call.read_only,
            user: self.session.user.clone(),
            reach,
            database: self.has_databases().then_some(database),
            out_of_memory,
        });
        self.record_script(&job);
        Ok(job)
    }
}

impl Connection {
    /// Whether EXEC runs scripts, which see what is applied alone.
    pub(crate) fn has_scripts(&self) -> bool {
        let mut queued = self.session.transaction.iter().flat_map(|transaction| &transaction.queued);
        queued.any(|(queued, _)| matches!(queued, Queued::Script(_)))
    }

    /// Where a transaction runs in which nothing but scripts needs a shard, and these name no key: any that is led here.
    pub(crate) fn slot_for_scripts(&self, transaction: &Transaction) -> Option<Slot> {
        let has_scripts = transaction.queued.iter().any(|(queued, _)| matches!(queued, Queued::Script(_)));
        let here = || {
            self.node
                .shards
                .led()
                .iter()
                .find_map(|shard| Some(shard.machine(|m| m.owned_ranges()).first()?.first))
        };
        has_scripts.then(|| here().unwrap_or(Slot(0)))
    }

    /// What EXEC does at its shard: one log entry as it is, unless scripts have to run first.
    pub(crate) fn exec_request(
        &self,
        watched: Vec<(Bytes, u64)>,
        steps: Vec<Step>,
        slot: Option<Slot>,
    ) -> ShardRequest {
        let access = self.exec_access(&watched, &steps, slot);
        if access == Access::FollowerRead || steps.iter().any(|step| matches!(step, Step::Script(_))) {
            let reach = match slot {
                Some(slot) if !self.one_shard() => slot.into(),
                _ => Reach::Shard,
            };
            return ShardRequest::Script(Runnable::Exec(Arc::new(Exec { watched, steps, reach })), access);
        }
        let (mut ops, mut conditions) = (Vec::<Op>::with_capacity(steps.len()), Vec::new());
        for step in steps {
            match step {
                Step::Op(op) => ops.push(op),
                Step::Check(watched) => conditions = watched,
                Step::Script(_) => {}
            }
        }
        let command = match watched.is_empty() {
            true => Command::Exec(ops),
            false => Command::ExecWatched { watched, ops },
        };
        match conditions.is_empty() {
            true => ShardRequest::Write(command, None),
            false => ShardRequest::Write(Command::Checked { conditions, command: Box::new(command) }, None),
        }
    }
}

/// Runs a script that names no key. If it touches one, it runs again where that is.
async fn without_keys(
    node: Arc<Node>,
    client: Arc<Client>,
    job: Arc<weir_script::Invocation>,
    access: Access,
    bytes: usize,
    until: Instant,
) -> Done {
    // On a standby, the shards have the primary's time.
    let shard = node.topology.map().pairing.is_secondary().then(|| node.shards.all().pop()).flatten();
    let now_ms = shard.map_or_else(|| node.stamp_clock.now_ms(), |shard| shard.now_ms());
    let (scripts, running) = (node.scripts.clone(), job.clone());
    let steps_max = steps_max(node.settings.busy_reply_threshold.size());
    let run = move || {
        let progress = Progress::up_to(steps_max);
        scripts.show(&progress);
        // No slot is here.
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
