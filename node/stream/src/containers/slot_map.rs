//! A persistent map from hash slots to values: a radix tree of fixed depth.
//!
//! Every key lookup starts here. Unlike in a [`CowMap`](super::CowMap), it compares nothing, and the first change
//! after a clone copies only one value.

use super::{Pair, unshared};
use alloc::vec::Vec;
use triomphe::{Arc, UniqueArc};

const DIGIT_BITS: u32 = 4;
const FANOUT: usize = 1 << DIGIT_BITS;
/// The number of branches on the path to a value.
const HEIGHT: u32 = u16::BITS / DIGIT_BITS;

type Link<V> = Option<Arc<Node<V>>>;

/// Invariants: the nodes of height 0 are values, all others are branches, and no branch is empty.
#[derive(Clone)]
enum Node<V> {
    Branch([Link<V>; FANOUT]),
    Value(V),
}

impl<V> Node<V> {
    fn child(&self, digit: usize) -> Option<&Node<V>> {
        if let Node::Branch(children) = self { children[digit].as_deref() } else { None }
    }

    fn value(&self) -> Option<&V> {
        if let Node::Value(value) = self { Some(value) } else { None }
    }
}

/// Selects the child of height `height` on the path to `slot`.
fn digit(slot: u16, height: u32) -> usize {
    usize::from(slot >> (height * DIGIT_BITS)) % FANOUT
}

/// Ordered map from slots to values, with O(1) clone.
#[derive(Clone)]
pub(crate) struct SlotMap<V> {
    root: Link<V>,
    len: usize,
}

impl<V> Default for SlotMap<V> {
    fn default() -> Self {
        Self::EMPTY
    }
}

impl<V> SlotMap<V> {
    pub(crate) const EMPTY: Self = SlotMap { root: None, len: 0 };

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn get(&self, slot: u16) -> Option<&V> {
        (0..HEIGHT)
            .rev()
            .try_fold(self.root.as_deref()?, |node, height| node.child(digit(slot, height)))?
            .value()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (u16, &V)> {
        self.iter_from(0)
    }

    /// Iterates in ascending order, starting at the slot `from`.
    pub(crate) fn iter_from(&self, from: u16) -> impl Iterator<Item = (u16, &V)> {
        differences((None, self.root.as_deref()), from).filter_map(|(slot, (_, value))| Some((slot, value?)))
    }

    /// The values of both maps in order, without those that they share. Values may still be equal.
    pub(crate) fn diff<'a>(&'a self, old: Option<&'a Self>) -> impl Iterator<Item = Pair<&'a V>> {
        differences((old.and_then(|old| old.root.as_deref()), self.root.as_deref()), 0).map(|(_, pair)| pair)
    }

    /// Converts the map into a value that can be freed incrementally.
    pub(crate) fn into_debris(self) -> SlotDebris<V> {
        SlotDebris(Vec::from_iter(self.root))
    }
}

impl<V: Clone> SlotMap<V> {
    /// Returns a mutable reference to a value, after copying any shared nodes on its path.
    pub(crate) fn get_mut(&mut self, slot: u16) -> Option<&mut V> {
        let mut node = unshared(self.root.as_mut()?);
        for height in (0..HEIGHT).rev() {
            let Node::Branch(children) = node else { return None };
            node = unshared(children[digit(slot, height)].as_mut()?);
        }
        if let Node::Value(value) = node { Some(value) } else { None }
    }

    /// Adds or replaces a value.
    pub(crate) fn insert(&mut self, slot: u16, value: V) {
        let old = replace(&mut self.root, HEIGHT, slot, Some(Arc::new(Node::Value(value))));
        self.len += usize::from(old.is_none());
    }

    pub(crate) fn remove(&mut self, slot: u16) -> Option<V> {
        // A miss must not copy the path.
        self.get(slot)?;
        self.len -= 1;
        match Arc::unwrap_or_clone(replace(&mut self.root, HEIGHT, slot, None)?) {
            Node::Value(value) => Some(value),
            Node::Branch(_) => None,
        }
    }
}

/// Replaces the value of `slot` below `link`, creating and removing branches as needed. Returns the old value.
fn replace<V: Clone>(link: &mut Link<V>, height: u32, slot: u16, new: Link<V>) -> Link<V> {
    let Some(below) = height.checked_sub(1) else { return core::mem::replace(link, new) };
    let node = link.get_or_insert_with(|| Arc::new(Node::Branch(Default::default())));
    let Node::Branch(children) = unshared(node) else { unreachable!("values have height 0") };
    let old = replace(&mut children[digit(slot, below)], below, slot, new);
    if children.iter().all(Option::is_none) {
        *link = None;
    }
    old
}

fn differences<V>(roots: Pair<&Node<V>>, from: u16) -> impl Iterator<Item = (u16, Pair<&V>)> {
    let mut from = Some(from);
    core::iter::from_fn(move || {
        let (slot, values) = first_difference(roots, HEIGHT, from?)?;
        from = slot.checked_add(1);
        Some((slot, values))
    })
}

/// Finds the first slot from `from` on whose value two subtrees do not share. The result has only the digits of the
/// slot that lie within the subtrees.
fn first_difference<V>((old, new): Pair<&Node<V>>, height: u32, from: u16) -> Option<(u16, Pair<&V>)> {
    if old.map(core::ptr::from_ref) == new.map(core::ptr::from_ref) {
        return None;
    }
    let Some(below) = height.checked_sub(1) else {
        return Some((0, (old.and_then(Node::value), new.and_then(Node::value))));
    };
    let first = digit(from, below);
    (first..FANOUT).find_map(|at| {
        let children = (old.and_then(|old| old.child(at)), new.and_then(|new| new.child(at)));
        let (low, values) = first_difference(children, below, if at == first { from } else { 0 })?;
        Some((((at as u16) << (below * DIGIT_BITS)) | low, values))
    })
}

/// A removed [`SlotMap`] that is being freed incrementally.
pub(crate) struct SlotDebris<V>(Vec<Arc<Node<V>>>);

impl<V> SlotDebris<V> {
    /// As [`Debris::drop_slice`](super::Debris::drop_slice). The budget counts nodes.
    pub(crate) fn drop_slice(&mut self, budget: &mut usize, mut shed: impl FnMut(V)) -> bool {
        while *budget > 0
            && let Some(node) = self.0.pop()
        {
            *budget -= 1;
            match Arc::into_unique(node).map(UniqueArc::into_inner) {
                Some(Node::Branch(children)) => self.0.extend(children.into_iter().flatten()),
                Some(Node::Value(value)) => shed(value),
                None => {}
            }
        }
        !self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeMap;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn it_agrees_with_a_btree_map(steps in prop::collection::vec((0..4, any::<u16>(), any::<u8>()), 0..300)) {
            let (mut map, mut model) = (SlotMap::default(), BTreeMap::new());
            for (kind, slot, value) in steps {
                let (slot, old) = (slot | 0x6e76, map.clone());
                let before = model.get(&slot).copied();
                match kind {
                    0 | 1 => _ = (map.insert(slot, value), model.insert(slot, value)),
                    2 => prop_assert_eq!(map.get_mut(slot).map(|old| *old ^= 1), model.get_mut(&slot).map(|old| *old ^= 1)),
                    _ => prop_assert_eq!(map.remove(slot), model.remove(&slot)),
                }
                prop_assert_eq!((map.len(), map.root.is_none()), (model.len(), model.is_empty()));
                prop_assert!(map.iter_from(slot).eq(model.range(slot..).map(|(slot, value)| (*slot, value))));
                let change = Some((before.as_ref(), model.get(&slot))).filter(|pair| *pair != (None, None));
                prop_assert!(map.diff(Some(&old)).eq(change));
            }
            let (mut debris, mut freed) = (map.into_debris(), 0);
            while debris.drop_slice(&mut 3, |_| freed += 1) {}
            prop_assert_eq!(freed, model.len());
        }
    }
}
