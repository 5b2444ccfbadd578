//! Sends a request to its shard: to the local replica, or on the plain port to the leader on any node.

mod follower_reads;
mod script_lookup;
mod scripts;

use super::Connection;
use super::pipeline::class::Class;
use super::pipeline::in_flight::{Finish, ShardRequest, Stage, redirected, send};
use crate::routing::router::Access;
use weir_command::cost::amplifies;
use weir_command::error;
use weir_command::table::Row;
use weir_env::time::Instant;
use weir_shard::chunked;
use weir_stream::{Cause, Query, Slot};

impl Connection {
    /// Routes `request` and adds it to the pipeline. `finish` post-processes its reply.
    pub(super) fn submit(
        &mut self,
        row: &'static Row,
        slot: Option<Slot>,
        request: ShardRequest,
        bytes: usize,
        mut finish: Option<Finish>,
    ) {
        // Every command of a shard has a key, or it could not be routed.
        let Some(slot) = slot else { return self.answer(row.name, error("ERR command without a key")) };
        if matches!(&request, ShardRequest::Write(command, _) if self.overdraws_follower(slot, command)) {
            return self.push(row.name, Stage::Ready(Cause::OutOfMemory.into()), Class::Here, false, finish);
        }
        let mut waits = request.park().is_some();
        let watched = match &request {
            ShardRequest::Read(query, ..) if let Query::Versions { keys } = query.inner() => keys.clone(),
            _ => Vec::new(),
        };
        let class = match &request {
            _ if waits || !watched.is_empty() => Class::Alone,
            ShardRequest::Write(command, _)
                if chunked::is_long(command, self.node.config.command_part_max) =>
            {
                Class::Alone
            }
            ShardRequest::Write(command, ..) if self.node.settings.maxmemory.on() && amplifies(command) => {
                Class::Alone
            }
            ShardRequest::Write(..) => Class::Writes,
            ShardRequest::Read(..) => Class::Reads,
            ShardRequest::Script(..) => Class::Scripts,
        };
        let tracked = self.track(&request);
        let class = self.extend_sequence(&request, class, slot);
        let (stage, class) = match &self.lane {
            Some(lane) => {
                let writes = request.access() == Access::Write;
                if waits {
                    self.session.client.update(|state| state.forwarded = Some(slot));
                }
                let ended = lane.send(request.into_forwarded(&self.node), slot, bytes);
                (Stage::Lane { ended, slot, writes }, class)
            }
            None => match self.node.router.route_now(slot, request.access()) {
                Some(Ok(shard)) => {
                    let (access, park) = (request.access(), request.park());
                    // Keep a copy for a retry only if nothing else is in flight. EXEC may be too large to copy.
                    let may_again =
                        request.waits_the_same_later() && finish.is_none() && self.in_flight.is_empty();
                    let again = may_again.then(|| Box::new(request.clone()));
                    let backlog = self.session.client.backlog.clone();
                    let reflected = shard.reflected_index();
                    let pending = match class {
                        Class::Mixed => request.pipeline(&shard, slot, backlog),
                        _ => request.submit(&shard, &self.session.client, Some(backlog)),
                    };
                    (Stage::Shard { pending, shard: shard.id(), slot, access, again, park, reflected }, class)
                }
                Some(Err(redirect)) => {
                    (waits, finish) = (false, None);
                    (Stage::Ready(redirected(&redirect, &self.session.client)), Class::Here)
                }
                // The slot cannot be served yet, for example during an election.
                None => {
                    let until = Instant::now() + self.node.router.hold_max();
                    let task =
                        send(self.node.clone(), self.session.client.clone(), slot, request, bytes, until);
                    (Stage::Future(Box::pin(task)), Class::Alone)
                }
            },
        };
        self.push(row.name, stage, class, waits, finish);
        if let Some(command) = self.in_flight.back_mut() {
            (command.about.watched, command.about.tracked) = (watched, tracked);
        }
    }

    /// Whether keys may be in different slots: on the plain port of a cluster with one shard.
    pub(super) fn one_shard(&self) -> bool {
        self.lane.is_some() && self.node.topology.map().shards.len() == 1
    }
}
