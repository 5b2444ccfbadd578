//! A set of hash slots, such as those that a shard serves.

use alloc::{sync::Arc, vec::Vec};
use core::fmt;
use weir_types::{SLOT_COUNT, Slot, SlotRange};

/// Slots, as sorted ranges that do not touch. Cloning is O(1).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SlotSet {
    ranges: Arc<[SlotRange]>,
}

impl SlotSet {
    /// The union of `ranges`.
    pub fn new(mut ranges: Vec<SlotRange>) -> SlotSet {
        ranges.retain(|range| range.first <= range.last);
        ranges.sort_unstable();
        let mut merged: Vec<SlotRange> = Vec::with_capacity(ranges.len());
        for range in ranges {
            match merged.last_mut() {
                Some(last) if range.first.0 <= last.last.0.saturating_add(1) => {
                    last.last = last.last.max(range.last);
                }
                _ => merged.push(range),
            }
        }
        SlotSet { ranges: merged.into() }
    }

    /// All 16,384 slots.
    pub fn all() -> SlotSet {
        SlotSet::new(alloc::vec![SlotRange { first: Slot(0), last: Slot(SLOT_COUNT - 1) }])
    }

    /// Whether it has every slot.
    pub fn is_all(&self) -> bool {
        matches!(*self.ranges, [SlotRange { first: Slot(0), last: Slot(last) }] if last == SLOT_COUNT - 1)
    }

    /// Whether it has no slot.
    pub fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// The number of slots.
    pub fn len(&self) -> usize {
        self.ranges.iter().map(|range| usize::from(range.last.0 - range.first.0) + 1).sum()
    }

    /// Whether it has `slot`.
    pub fn contains(&self, slot: Slot) -> bool {
        let at = self.ranges.partition_point(|range| range.last < slot);
        self.ranges.get(at).is_some_and(|range| range.contains(slot))
    }

    /// Its ranges, in ascending order.
    pub fn ranges(&self) -> &[SlotRange] {
        &self.ranges
    }

    /// Whether it has all slots of `other`.
    pub fn covers(&self, other: &SlotSet) -> bool {
        other.without(self).is_empty()
    }

    /// Whether it has any slot of `other`.
    pub fn overlaps(&self, other: &SlotSet) -> bool {
        self.without(other) != *self
    }

    /// The union.
    pub fn with(&self, other: &SlotSet) -> SlotSet {
        SlotSet::new([self.ranges(), other.ranges()].concat())
    }

    /// The slots that are in both.
    #[doc(hidden)]
    pub fn intersection(&self, other: &SlotSet) -> SlotSet {
        self.without(&self.without(other))
    }

    /// The difference.
    pub fn without(&self, other: &SlotSet) -> SlotSet {
        let mut left = Vec::new();
        for range in self.ranges() {
            let mut first = Some(range.first);
            let cuts = &other.ranges[other.ranges.partition_point(|cut| cut.last < range.first)..];
            for cut in cuts.iter().take_while(|cut| cut.first <= range.last) {
                let before = first.filter(|first| *first < cut.first);
                left.extend(before.map(|first| SlotRange { first, last: Slot(cut.first.0 - 1) }));
                first = cut.last.0.checked_add(1).map(Slot);
            }
            left.extend(first.map(|first| SlotRange { first, last: range.last }));
        }
        SlotSet::new(left)
    }
}

impl fmt::Display for SlotSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, SlotRange { first, last }) in self.ranges.iter().enumerate() {
            write!(f, "{}{}", if at > 0 { "," } else { "" }, first.0)?;
            if first != last {
                write!(f, "-{}", last.0)?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_bits(bits: u32) -> SlotSet {
        let slots = (0..6).filter(|slot| bits >> slot & 1 == 1).map(Slot);
        SlotSet::new(slots.map(|slot| SlotRange { first: slot, last: slot }).collect())
    }

    #[test]
    fn set_operations_agree_with_bit_masks() {
        for (a, b) in (0..64).flat_map(|a| (0..64).map(move |b| (a, b))) {
            let (left, right) = (of_bits(a), of_bits(b));
            assert_eq!(left.with(&right), of_bits(a | b));
            assert_eq!(left.without(&right), of_bits(a & !b));
            assert_eq!((left.covers(&right), left.overlaps(&right)), (b & !a == 0, a & b != 0));
            assert_eq!(left.len(), a.count_ones() as usize);
            assert_eq!(SlotSet::from_reply(&left.to_reply()), Some(left));
        }
        assert_eq!(alloc::format!("{}", of_bits(0b101110)), "1-3,5");
    }
}
