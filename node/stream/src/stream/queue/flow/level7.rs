//! The rules by which a group chose its deliveries at format level 7, and the conversion to the current ones.
//!
//! Logs and archives of that level replay through this module, so **it must never change**. A group of that level has no
//! [`SchedulerState`], and differs from a current one in these ways:
//!
//! - A due retry goes ahead of all keys. It is parked only if its key holds it back, and then still goes first.
//! - A new key counts as last served ten seconds ago.
//! - A read starts its entries one at a time, which shows in the lower bound of `last-delivered-id`.
//! - It has no priorities and no filter, so each key has exactly one lane. Its records have no place for a level.

use super::Flow;
use super::key::Offer;
use super::rates::TURNS_PER_MS;
use super::tag::{Level, Tag};
use crate::command::{KeyLanes, KeyRecord, LaneRecord, PRIORITY_DEFAULT, SchedulerState};
use alloc::{vec, vec::Vec};

const NEW_KEY_CREDIT_MS: u64 = 10_000;

/// The turn with which a key starts.
pub(super) fn first_turn(now_ms: u64) -> u64 {
    now_ms.saturating_sub(NEW_KEY_CREDIT_MS).saturating_mul(TURNS_PER_MS)
}

/// The first part of a ready key's rank. `class` is its value under the current rules, which is at least 1.
pub(super) fn class(offer: Offer, class: u32) -> u32 {
    if offer == Offer::Retry { 0 } else { class }
}

/// The number that stands for a tag in the stored tables.
pub(super) fn encode_tag(tag: Tag) -> u64 {
    tag.key << 3 | tag.stage as u64
}

pub(super) fn decode_tag(number: u64) -> Option<Tag> {
    Tag::decode(number.checked_mul(8)? | Level::DEFAULT.index() as u64)
}

pub(super) fn key_record(key: KeyLanes) -> KeyRecord {
    let KeyLanes { number, name, paused_until_ms, lanes } = key;
    KeyRecord { number, name, served: lanes.first().map_or(0, |lane| lane.turn), paused_until_ms }
}

pub(super) fn key_lanes(record: &KeyRecord) -> KeyLanes {
    let KeyRecord { number, name, served, paused_until_ms } = record.clone();
    let lanes = vec![LaneRecord { priority: PRIORITY_DEFAULT, turn: served, passed: 0 }];
    KeyLanes { number, name, paused_until_ms, lanes }
}

impl Flow {
    /// Whether the group still follows the rules of this module.
    pub(crate) fn is_level7(&self) -> bool {
        self.scheduler.is_none()
    }

    /// Switches to the current rules. Entries, keys and turns stay as they are, and only the keys with a parked retry
    /// get a new rank.
    pub(crate) fn convert(&mut self) {
        if !self.is_level7() {
            return;
        }
        // Without KEYFIELD, the group has keys only while a diff is being applied, and their ranks all change.
        let offers = Offer::ALL.into_iter().filter(|offer| *offer == Offer::Retry || !self.is_keyed());
        let ranks = offers.flat_map(|offer| self.summary.ring(Level::DEFAULT, offer).iter());
        let reranked = Vec::from_iter(ranks.map(|rank| rank[2]));
        // A key must leave its ring under the rules by which it entered.
        let before = Vec::from_iter(reranked.iter().filter_map(|number| self.standing(*number)));
        self.scheduler = Some(SchedulerState::default());
        for (number, before) in reranked.into_iter().zip(before) {
            if let Some(after) = self.standing(number) {
                self.summary.update(number, &before, &after);
            }
        }
    }
}
