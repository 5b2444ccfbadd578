//! Connects slot migrations to the other shards and to the cluster map.

use super::metadata::MetadataClient;
use crate::routing::forward::{Forwarded, Forwarder, Tried};
use std::sync::Arc;
use std::time::Duration;
use weir_cluster::ShardId;
use weir_cluster::map::migration::End;
use weir_cluster::map::{ClusterMap, MetaCommand};
use weir_command::cost::command_grows;
use weir_env::BoxFuture;
use weir_env::time::Instant;
use weir_shard::Answer;
use weir_stream::transfer::Transfer;
use weir_stream::{Cause, Command};

pub(crate) struct MigrationLink {
    pub(crate) forwarder: Arc<Forwarder>,
    pub(crate) metadata: Arc<MetadataClient>,
}

impl weir_migration::Link for MigrationLink {
    fn submit(&self, shard: ShardId, steps: Vec<Transfer>) -> BoxFuture<'_, Vec<Answer>> {
        Box::pin(async move {
            let Forwarder { router, settings, .. } = &*self.forwarder;
            let commands: Vec<_> = steps.into_iter().map(Command::Transfer).collect();
            // If another node leads the shard, that node checks its own memory.
            if router.shards.get(shard).is_some_and(|local| local.serving())
                && commands.iter().any(command_grows)
                && router.shards.out_of_memory(settings)
            {
                return commands
                    .iter()
                    .map(|_| Answer::Reply { reply: Cause::OutOfMemory.into(), index: 0 })
                    .collect();
            }
            let work = commands.into_iter().map(|command| Forwarded::Write(command, None)).collect();
            let answer = |tried| if let Tried::Answered(answer) = tried { answer } else { Answer::Moved };
            self.forwarder.attempt(shard, work).await.into_iter().map(answer).collect()
        })
    }

    fn round_trip(&self, shard: ShardId) -> Duration {
        let (router, view) = (&self.forwarder.router, self.forwarder.router.topology.view());
        let replicas = view.map.voters(shard.group()).into_iter().filter(|node| *node != view.me);
        replicas.map(|node| router.peers.round_trip(node)).max().unwrap_or_default()
    }

    fn end(&self, migration: u64, end: End) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let ended = |map: &ClusterMap| map.migration().is_none_or(|running| running.id != migration);
            let command = MetaCommand::EndMigration(migration, end);
            let until = Instant::now() + self.metadata.timeout();
            Ok(self.metadata.propose_until_seen(&command, until, ended).await?)
        })
    }
}
