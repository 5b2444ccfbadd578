//! After the faults, reads all data back and acknowledges every pending entry.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use tokio::time::sleep;
use weir_checker::{
    history::{Id, LAST_CONSUMER, LastState, Outcome, What, read_entries, read_stream_entries},
    reply::pending_row,
};
use weir_resp::Value;

use super::{GROUPS, Worker, pause_after, words};
use crate::invariants::{Evidence, evidence, pending_is_settled};

/// Number of the first client that reads back in parallel, above those of the workload.
const FIRST_PARALLEL_CLIENT: u32 = 900;

impl Worker {
    /// Reads all streams back and acknowledges their pending entries. A slow cluster gets one client per stream.
    pub(super) async fn finish(&mut self) {
        let keys = 0..self.stage.keys.len();
        if self.stage.write_time.is_zero() {
            for key in keys.clone() {
                let state = self.read_back(key).await;
                self.stage.recorder.last(state);
            }
            for key in keys {
                self.settle(key).await;
            }
        } else {
            let readers = keys.zip(FIRST_PARALLEL_CLIENT..).map(|(key, number)| {
                let mut reader = Worker::new(&self.stage, number);
                async move {
                    let state = reader.read_back(key).await;
                    reader.settle(key).await;
                    state
                }
            });
            for state in join_all(readers).await {
                self.stage.recorder.last(state);
            }
        }
        self.stage.trace.line(&self.name, "nothing is pending any more");
        sleep(Duration::from_millis(1)).await;
    }

    /// Reads a whole stream. Then delivers each group's undelivered entries to one more consumer, recording that like
    /// any other delivery, and reads each group's pending list.
    async fn read_back(&mut self, key: usize) -> LastState {
        let name = self.stage.keys[key].clone();
        let mut state = LastState::default();
        self.read_new_entries(&name, &mut state).await;
        loop {
            (state.pending, state.deliveries) = (Vec::new(), Vec::new());
            for (group, named) in GROUPS.iter().enumerate() {
                self.drain(key, group as u8).await;
                let rows = self.pending(&name, named).await;
                state.pending.push(rows.iter().map(|(id, (owner, _))| (*id, *owner)).collect());
                state.deliveries.push(rows.iter().map(|(id, (_, count))| (*id, *count)).collect());
            }
            // A node may still have held a write whose client had given up.
            if !self.read_new_entries(&name, &mut state).await {
                break;
            }
        }
        self.stage.trace.line(
            &self.name,
            format_args!(
                "{name} holds {} entries, {} pending",
                state.entries.len(),
                state.pending.iter().map(BTreeMap::len).sum::<usize>()
            ),
        );
        state
    }

    /// Adds the entries that follow those of `state`. Returns whether there were any.
    async fn read_new_entries(&mut self, name: &str, state: &mut LastState) -> bool {
        let before = state.entries.len();
        loop {
            let from = state.entries.last_key_value().map_or(Id::ZERO, |(id, _)| id.next());
            let command = words(&["XRANGE", name, &from.to_string(), "+", "COUNT", "500"]);
            let page = self.client.insist(name, &command).await;
            let page = page.map_err(Evidence::from).and_then(|reply| {
                self.look_for_damage(&reply);
                read_entries(&reply).map_err(Evidence::new)
            });
            let page = self.or_violation("XRANGE", page);
            if page.is_empty() {
                return state.entries.len() > before;
            }
            state.entries.extend(page);
        }
    }

    fn or_violation<T: Default>(&self, what: &str, result: Result<T, Evidence>) -> T {
        result.unwrap_or_else(|error| {
            self.stage.recorder.violation("errors_are_expected", format!("{what}: {error}"));
            T::default()
        })
    }

    async fn drain(&mut self, key: usize, group: u8) {
        let own = format!("c{LAST_CONSUMER}");
        let (named, name) = (GROUPS[usize::from(group)], self.stage.keys[key].clone());
        let command = words(&["XREADGROUP", "GROUP", named, &own, "COUNT", "200", "STREAMS", &name, ">"]);
        loop {
            match self.call(key, What::Deliver { group, consumer: LAST_CONSUMER }, &command).await {
                Some(Outcome::Entries(entries)) if entries.is_empty() => return,
                // For example, the group no longer exists. The checker reports the error.
                Some(Outcome::Refused(error)) if !self.client.is_worth_repeating(&error) => return,
                other => pause_after(other.as_ref()).await,
            }
        }
    }

    async fn pending(&mut self, name: &str, group: &str) -> BTreeMap<Id, (u16, u64)> {
        let mut pending = BTreeMap::new();
        let mut from = Id::ZERO;
        loop {
            let command = words(&["XPENDING", name, group, &from.to_string(), "+", "500"]);
            let rows = match self.client.insist(name, &command).await {
                Ok(Value::Array(rows)) => rows,
                Ok(other) => self.or_violation("XPENDING", Err(evidence!("{other:?}"))),
                Err(error) => self.or_violation("XPENDING", Err(error.into())),
            };
            if rows.is_empty() {
                return pending;
            }
            for row in &rows {
                let Some((id, owner, count)) = pending_row(row) else { continue };
                pending.insert(id, (owner, count));
                from = id.next();
            }
        }
    }

    /// Lets the owner of each pending entry read it again and acknowledge it, after which nothing may be pending.
    async fn settle(&mut self, key: usize) {
        let name = self.stage.keys[key].clone();
        for group in GROUPS {
            for round in 0.. {
                let pending = self.pending(&name, group).await;
                if let Err(text) = pending_is_settled::check(&name, group, round, pending.len()) {
                    self.stage.recorder.violation(pending_is_settled::NAME, text);
                    break;
                }
                if pending.is_empty() {
                    break;
                }
                let mut owners: Vec<u16> = pending.values().map(|(owner, _)| *owner).collect();
                owners.sort_unstable();
                owners.dedup();
                for owner in owners {
                    self.settle_for(&name, group, &format!("c{owner}")).await;
                }
            }
        }
    }

    /// Works in pages, because a small `command-part-max` makes a long command outlast the client's timeout.
    async fn settle_for(&mut self, name: &str, group: &str, owner: &str) {
        const PAGE: usize = 50;
        let mut after = Id::ZERO;
        loop {
            let read = words(&[
                "XREADGROUP",
                "GROUP",
                group,
                owner,
                "COUNT",
                &PAGE.to_string(),
                "STREAMS",
                name,
                &after.to_string(),
            ]);
            let reply = self.client.insist(name, &read).await.map_err(Evidence::from);
            let entries = self.or_violation(
                "XREADGROUP",
                reply.and_then(|reply| read_stream_entries(&reply).map_err(Evidence::new)),
            );
            let Some((last, _)) = entries.last() else { return };
            after = *last;
            let mut command = words(&["XACK", name, group]);
            command.extend(entries.iter().map(|(id, _)| id.to_string()));
            let answer = self.client.insist(name, &command).await;
            self.or_violation("XACK", answer.map(drop).map_err(Evidence::from));
            if entries.len() < PAGE {
                return;
            }
        }
    }
}
