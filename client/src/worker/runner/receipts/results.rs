//! The finished attempts, whose results go to the server in batched `XSETTLE` commands.

use super::attempt::{Attempt, receipts_of};
use crate::worker::receipt_ops::{self, Settlement};
use crate::worker::runner::{Context, IDS_MAX, ReceiptEvent};
use crate::{EntryId, Error, Receipt, Settle};
use std::collections::BTreeMap;
use weir_env::time::Instant;

#[derive(Default)]
pub(super) struct Results {
    /// The attempts whose results the server has yet to confirm.
    finished: BTreeMap<Receipt, Finished>,
    /// The attempt numbers of unconfirmed successes that did not depend on their receipts.
    successes: BTreeMap<EntryId, u64>,
    requests_in_flight: usize,
}

struct Finished {
    attempt: Attempt,
    settlement: Settlement,
}

impl Results {
    pub(super) fn len(&self) -> usize {
        self.finished.len()
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = EntryId> {
        self.finished.keys().map(|receipt| receipt.id)
    }

    pub(super) fn contains(&self, receipt: Receipt) -> bool {
        self.finished.contains_key(&receipt)
    }

    pub(super) fn has_suspect(&self) -> bool {
        self.finished.values().any(|finished| finished.attempt.permit.is_some())
    }

    pub(super) fn queue(&mut self, receipt: Receipt, attempt: Attempt, settlement: Settlement) {
        self.finished.insert(receipt, Finished { attempt, settlement });
    }

    /// The number of the attempt whose success the next attempt at this entry may reuse.
    pub(super) fn reusable_success(&self, id: EntryId) -> Option<u64> {
        self.successes.get(&id).copied()
    }

    pub(super) fn note_success(&mut self, id: EntryId, attempt_number: u64) {
        self.successes.insert(id, attempt_number);
    }

    /// Call this when no `XTAKE` is in flight that could return the jobs of stale successes.
    pub(super) fn drop_stale_successes(&mut self) {
        self.successes.retain(|id, _| self.finished.range(receipts_of(*id)).next().is_some());
    }

    /// Sends the results that have accumulated since the last settlements were sent.
    pub(super) fn send(&mut self, cx: &Context, now: Instant) {
        if self.requests_in_flight > 0 || cx.is_backing_off(now) {
            return;
        }
        let mut batches = BTreeMap::<Settlement, Vec<(Receipt, u64)>>::new();
        for (receipt, Finished { attempt, settlement }) in self.finished.iter().take(IDS_MAX) {
            batches.entry(settlement.clone()).or_default().push((*receipt, attempt.number));
        }
        self.requests_in_flight = batches.len();
        for (settlement, batch) in batches {
            let receipts = batch.iter().map(|(receipt, _)| *receipt).collect();
            let settle = receipt_ops::settle(cx.client.clone(), cx.config.clone(), settlement, batch);
            cx.send(async move { ReceiptEvent::Settled(receipts, settle.await) });
        }
    }

    /// Returns whether the settlement was final, and released its jobs instead of completing them.
    pub(super) fn on_settled(
        &mut self,
        cx: &mut Context,
        receipts: &[Receipt],
        stale: Result<Vec<Receipt>, Error>,
    ) -> bool {
        self.requests_in_flight -= 1;
        let first = receipts.first().and_then(|receipt| self.finished.get(receipt));
        let is_done = first.is_some_and(|first| first.settlement.action == Settle::Done);
        let is_final = match stale.as_ref().err() {
            Some(error) if is_done => {
                cx.note_failure(error);
                cx.fatal.is_some()
            }
            error => cx.note_release(error),
        };
        if !is_final {
            return false;
        }
        for receipt in stale.iter().flatten() {
            if let Some(finished) = self.finished.remove(receipt) {
                finished.attempt.report_stale(cx, receipt.id);
            }
        }
        let mut settled = 0;
        for receipt in receipts {
            if self.finished.remove(receipt).is_some() {
                self.successes.remove(&receipt.id);
                settled += 1;
            }
        }
        if is_done && stale.is_ok() && settled > 0 {
            cx.count_acknowledged(settled);
        }
        !is_done
    }
}
