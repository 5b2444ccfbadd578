//! The entries that the worker is done with, until the server has acknowledged or released them.

use crate::worker::ops::{self, Releases};
use crate::worker::runner::{Context, EntryEvent, IDS_MAX};
use crate::{EntryId, Error, Nack};
use std::collections::BTreeSet;
use weir_env::time::Instant;

#[derive(Default)]
pub(super) struct Outbox {
    to_ack: BTreeSet<EntryId>,
    is_acking: bool,
    /// Failed entries that go back to the server's policy.
    to_release: Releases,
    is_releasing: bool,
    give_backs_in_flight: usize,
}

impl Outbox {
    pub(super) fn is_idle(&self) -> bool {
        self.backlog() == 0 && !self.is_acking && self.give_backs_in_flight == 0
    }

    pub(super) fn backlog(&self) -> usize {
        self.to_ack.len().max(self.to_release.len())
    }

    pub(super) fn ids_to_ack(&self) -> impl Iterator<Item = EntryId> {
        self.to_ack.iter().copied()
    }

    pub(super) fn ids_to_release(&self) -> impl Iterator<Item = EntryId> {
        self.to_release.keys().copied()
    }

    pub(super) fn will_ack(&self, id: EntryId) -> bool {
        self.to_ack.contains(&id)
    }

    pub(super) fn queue_ack(&mut self, id: EntryId) {
        self.to_ack.insert(id);
    }

    /// Queues the release of a failed delivery, whose number may be unknown.
    pub(super) fn queue_release(&mut self, id: EntryId, delivery: Option<u64>) {
        self.to_release.insert(id, delivery.unwrap_or(u64::MAX));
    }

    pub(super) fn cancel_release(&mut self, id: EntryId) {
        self.to_release.remove(&id);
    }

    pub(super) fn send_acks(&mut self, cx: &Context, now: Instant) {
        if self.is_acking || self.to_ack.is_empty() || cx.is_backing_off(now) {
            return;
        }
        self.is_acking = true;
        let ids = Vec::from_iter(self.ids_to_ack().take(IDS_MAX));
        let ack = ops::ack(cx.client.clone(), cx.config.clone(), ids.clone());
        cx.send(async move { EntryEvent::Acked(ids, ack.await) });
    }

    pub(super) fn on_acked(&mut self, cx: &mut Context, ids: &[EntryId], result: Result<(), Error>) {
        self.is_acking = false;
        if let Err(error) = result {
            cx.note_failure(&error);
            if cx.fatal.is_some() {
                // The worker stops, and the entries stay pending.
                self.to_ack.clear();
            }
            return;
        }
        cx.note_success();
        cx.count_acknowledged(ids.len());
        for id in ids {
            self.to_ack.remove(id);
        }
    }

    pub(super) fn send_releases(&mut self, cx: &Context, now: Instant) {
        if self.is_releasing || self.to_release.is_empty() || cx.is_backing_off(now) {
            return;
        }
        self.is_releasing = true;
        let first = self.to_release.iter().take(IDS_MAX);
        let entries = Releases::from_iter(first.map(|(id, delivery)| (*id, *delivery)));
        let release = ops::release(cx.client.clone(), cx.config.clone(), entries.clone());
        cx.send(async move { EntryEvent::Released(entries, release.await) });
    }

    /// Returns `false` if the release will be repeated.
    pub(super) fn on_released(
        &mut self,
        cx: &mut Context,
        entries: &Releases,
        result: Result<(), Error>,
    ) -> bool {
        self.is_releasing = false;
        let is_final = cx.note_release(result.as_ref().err());
        if is_final {
            // An entry may have come back and failed again in the meantime.
            self.to_release.retain(|id, delivery| entries.get(id) != Some(delivery));
        }
        is_final
    }

    /// Releases the entries that wait for a retry at shutdown. If this fails, as on older servers,
    /// other workers claim them after the lease expires.
    pub(super) fn give_back(&mut self, cx: &Context, ids: Vec<EntryId>) {
        if ids.is_empty() {
            return;
        }
        self.give_backs_in_flight += 1;
        // Release them as failed, so that the attempt counts as a delivery.
        let release = cx.client.xnack(&cx.config.stream, &cx.config.group, Nack::Fail, ids);
        cx.send(async move { EntryEvent::GivenBack(release.await) });
    }

    pub(super) fn on_given_back(&mut self, result: Result<u64, Error>) {
        self.give_backs_in_flight -= 1;
        if let Err(error) = result {
            tracing::debug!(
                target: "weir_client", %error, "failed to release entries before lease expiry"
            );
        }
    }
}
