//! Compares a map with an earlier clone of it, in time proportional to what has changed.

use super::{CowMap, Node, Order};
use alloc::vec::Vec;
use core::cmp::Ordering;

/// The old and the new entry of one key. At least one exists.
pub(crate) type Pair<T> = (Option<T>, Option<T>);

impl<K: Order + Copy, V: Clone + PartialEq> CowMap<K, V> {
    /// The values that differ from those in `old`, and `None` for those that are gone.
    pub(crate) fn edits<'a>(&'a self, old: Option<&'a Self>) -> impl Iterator<Item = (K, Option<&'a V>)> {
        let changed = self.diff(old).filter(|(old, new)| old != new);
        changed.filter_map(|(old, new)| Some((old.or(new)?.0, new.map(|(_, value)| value))))
    }
}

impl<K: Ord, V> CowMap<K, V> {
    /// The entries of both maps in key order, without the nodes that they share. Entries may still be equal.
    pub(crate) fn diff<'a>(&'a self, old: Option<&'a Self>) -> Diff<'a, K, V> {
        let front = |map: Option<&'a Self>| map.and_then(|map| map.root.as_deref()).map(Front::Tree);
        Diff { old: Vec::from_iter(front(old)), new: Vec::from_iter(front(Some(self))) }
    }
}

/// See [`CowMap::diff`]. Each side is a stack with the lowest keys on top.
pub(crate) struct Diff<'a, K, V> {
    old: Vec<Front<'a, K, V>>,
    new: Vec<Front<'a, K, V>>,
}

enum Front<'a, K, V> {
    Tree(&'a Node<K, V>),
    Entry(&'a (K, V)),
}

impl<'a, K, V> Front<'a, K, V> {
    /// The lowest key, and the height: 0 for an entry.
    fn edge(&self) -> (&'a K, usize) {
        let (mut node, mut height) = match *self {
            Front::Entry((key, _)) => return (key, 0),
            Front::Tree(node) => (node, 1),
        };
        loop {
            match node {
                Node::Leaf(pairs) => return (&pairs[0].0, height),
                Node::Inner(children) => (node, height) = (&children[0].1, height + 1),
            }
        }
    }
}

/// Takes the top entry, or replaces the top node with its contents.
fn advance<'a, K, V>(side: &mut Vec<Front<'a, K, V>>) -> Option<&'a (K, V)> {
    match side.pop()? {
        Front::Entry(entry) => return Some(entry),
        Front::Tree(Node::Leaf(pairs)) => side.extend(pairs.iter().rev().map(Front::Entry)),
        Front::Tree(Node::Inner(children)) => {
            side.extend(children.iter().rev().map(|(_, node)| Front::Tree(node)))
        }
    }
    None
}

impl<'a, K: Ord, V> Iterator for Diff<'a, K, V> {
    type Item = Pair<&'a (K, V)>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let order = match (self.old.last(), self.new.last()) {
                (None, None) => return None,
                (Some(Front::Tree(old)), Some(Front::Tree(new))) if core::ptr::eq(*old, *new) => {
                    self.old.pop();
                    self.new.pop();
                    continue;
                }
                (Some(old), Some(new)) => {
                    let ((old_key, old_height), (new_key, new_height)) = (old.edge(), new.edge());
                    // The taller of two nodes with the same first key may contain the other.
                    old_key.cmp(new_key).then(new_height.cmp(&old_height))
                }
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
            };
            let old = if order.is_le() { advance(&mut self.old) } else { None };
            let new = if order.is_ge() { advance(&mut self.new) } else { None };
            if old.is_some() || new.is_some() {
                return Some((old, new));
            }
        }
    }
}

/// The differences between two sequences that are sorted by key: each key with its new value, or `None` if it is gone.
pub(crate) fn differences<K: Ord, V: PartialEq>(
    old: impl Iterator<Item = (K, V)>,
    new: impl Iterator<Item = (K, V)>,
) -> impl Iterator<Item = (K, Option<V>)> {
    let (mut old, mut new) = (old.peekable(), new.peekable());
    core::iter::from_fn(move || {
        loop {
            if let Some((key, _)) = old.next_if(|(key, _)| new.peek().is_none_or(|(next, _)| key < next)) {
                return Some((key, None));
            }
            let (key, value) = new.next()?;
            if old.next_if(|(before, _)| *before == key).is_none_or(|(_, before)| before != value) {
                return Some((key, Some(value)));
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_diff_finds_every_change_and_skips_shared_nodes() {
        let mut old = CowMap::new();
        (0..10_000u32).for_each(|key| _ = old.insert(key * 2, 0));
        let mut new = old.clone();
        new.split_below(&6);
        new.insert(5001, 1);
        new.insert(9000, 2);
        new.remove(&15_000);
        let visited: Vec<_> = new.diff(Some(&old)).collect();
        assert!(visited.len() < 60, "{}", visited.len());
        let side =
            |new: bool| visited.iter().filter_map(move |pair| if new { pair.1 } else { pair.0 }).copied();
        let found: Vec<_> = differences(side(false), side(true)).collect();
        assert_eq!(
            found,
            [(0, None), (2, None), (4, None), (5001, Some(1)), (9000, Some(2)), (15_000, None)]
        );
    }
}
