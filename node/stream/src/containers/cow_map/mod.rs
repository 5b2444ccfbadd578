//! A persistent ordered map: cloning is O(1), and a change copies only the path that it touches.
//!
//! All state of the machine lives in such maps. A snapshot is therefore just a clone, and a command copies only a few
//! nodes of bounded size, however large the state is. The map is a B-tree of reference-counted nodes, and a node that
//! is not shared is changed in place.
//!
//! The nodes use the `Arc` of `triomphe`, which has no weak references. Checking that a node is not shared is then a
//! plain load. With the standard `Arc` it is a compare-and-swap, at every level of every change.

mod diff;
#[cfg(test)]
mod tests;

pub(crate) use diff::{Pair, differences};

use super::unshared;
use alloc::{boxed::Box, vec::Vec};
use bytes::Bytes;
use core::{borrow::Borrow, cmp::Ordering, fmt};
use triomphe::Arc;
use weir_types::EntryId;

/// The maximum number of children or pairs in a node. It is small in this crate's tests, so that their trees are
/// deep.
const NODE_MAX: usize = if cfg!(test) { 6 } else { 32 };
/// A node that shrinks below this size is merged with a neighbor, if possible.
const NODE_FEW: usize = NODE_MAX / 4 + 1;
/// The maximum size of a merged node. It leaves room, so that the next insert does not split the node again.
const MERGED_MAX: usize = NODE_MAX * 3 / 4;

/// Ordered map with O(1) clone.
///
/// Invariants: all leaves have the same depth, and no node is empty (an empty map has no root). For each child except
/// a node's first, the bound is at most the child's first key, and above the last key of the previous child.
#[derive(Clone)]
pub(crate) struct CowMap<K, V> {
    root: Option<Arc<Node<K, V>>>,
    len: usize,
}

#[derive(Clone)]
enum Node<K, V> {
    Leaf(Vec<(K, V)>),
    Inner(Vec<Child<K, V>>),
}

/// A child node with a lower bound of its keys. The bound of a node's first child is ignored: that child gets all
/// keys below the second child's bound.
type Child<K, V> = (K, Arc<Node<K, V>>);

/// The key type of a map.
pub(crate) trait Order: Ord + Clone {
    /// Returns the form of the key that inner nodes store. It compares equal to the key, but omits any other data.
    fn bound(&self) -> Self {
        self.clone()
    }
}

impl Order for u16 {}
impl Order for u32 {}
impl Order for u64 {}
impl Order for i64 {}
impl Order for Box<[u8]> {}
impl Order for alloc::sync::Arc<[u8]> {}
impl Order for Bytes {}
impl Order for EntryId {}
impl<A: Order, B: Order> Order for (A, B) {}

enum Inserted<K, V> {
    Replaced(K, V),
    Fit,
    Split(K, Arc<Node<K, V>>),
}

/// Which pairs an iteration starts with.
#[derive(Clone, Copy)]
pub(crate) enum Start<'a, Q: ?Sized> {
    /// The very first (or, backwards, the very last) pair.
    Edge,
    /// This key or the next one in the direction of travel.
    At(&'a Q),
    /// Beyond this key.
    Beyond(&'a Q),
}

impl<K, V> CowMap<K, V> {
    pub(crate) const EMPTY: Self = CowMap { root: None, len: 0 };
}

impl<K, V> Default for CowMap<K, V> {
    fn default() -> Self {
        Self::EMPTY
    }
}

impl<K: Order, V: Clone> CowMap<K, V> {
    pub(crate) fn new() -> Self {
        Self::default()
    }

    /// The map of `pairs`, whose keys must be strictly ascending. This is faster than inserting them one by one.
    pub(crate) fn from_sorted(pairs: impl Iterator<Item = (K, V)>) -> Self {
        let mut len = 0;
        let mut level = full_nodes(pairs.inspect(|_| len += 1), Node::Leaf);
        while level.len() > 1 {
            level = full_nodes(level.into_iter(), Node::Inner);
        }
        CowMap { root: level.pop().map(|(_, root)| root), len }
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.get_pair(key).map(|(_, value)| value)
    }

    pub(crate) fn get_pair<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&(K, V)>
    where
        K: Borrow<Q>,
    {
        let mut node = self.root.as_deref()?;
        loop {
            match node {
                Node::Leaf(pairs) => return position(pairs, key).ok().map(|at| &pairs[at]),
                Node::Inner(children) => node = &children[child_of(children, key)].1,
            }
        }
    }

    pub(crate) fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.get(key).is_some()
    }

    /// Returns a mutable reference to a value, after copying any shared nodes on its path. That happens even if the
    /// key is missing, so call [`CowMap::contains_key`] first if a miss is likely.
    pub(crate) fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        self.get_pair_mut(key).map(|(_, value)| value)
    }

    /// Like [`CowMap::get_mut`], but also returns the key. A change to it must not affect its order.
    pub(crate) fn get_pair_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut (K, V)>
    where
        K: Borrow<Q>,
    {
        let mut node = unshared(self.root.as_mut()?);
        loop {
            match node {
                Node::Leaf(pairs) => return position(pairs, key).ok().map(|at| &mut pairs[at]),
                Node::Inner(children) => {
                    let at = child_of(children, key);
                    node = unshared(&mut children[at].1);
                }
            }
        }
    }

    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<V> {
        self.insert_pair(key, value).map(|(_, old)| old)
    }

    /// Inserts a value, or with `None` removes it, and returns the old one.
    pub(crate) fn set(&mut self, key: K, value: Option<V>) -> Option<V> {
        match value {
            Some(value) => self.insert(key, value),
            None => self.remove(&key),
        }
    }

    /// Inserts a pair, and returns the pair that it replaces.
    pub(crate) fn insert_pair(&mut self, key: K, value: V) -> Option<(K, V)> {
        let Some(root) = &mut self.root else {
            self.root = Some(Arc::new(Node::Leaf(alloc::vec![(key, value)])));
            self.len = 1;
            return None;
        };
        match insert(root, key, value) {
            Inserted::Replaced(key, value) => return Some((key, value)),
            Inserted::Fit => {}
            Inserted::Split(bound, right) => {
                let left = root.clone();
                let children = alloc::vec![(first_key(&left).bound(), left), (bound, right)];
                *root = Arc::new(Node::Inner(children));
            }
        }
        self.len += 1;
        None
    }

    pub(crate) fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        self.remove_pair(key).map(|(_, value)| value)
    }

    pub(crate) fn remove_pair<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<(K, V)>
    where
        K: Borrow<Q>,
    {
        // A miss must not copy the path.
        if !self.contains_key(key) {
            return None;
        }
        let removed = remove(self.root.as_mut()?, key);
        self.len -= usize::from(removed.is_some());
        self.shrink_root();
        removed
    }

    /// Removes every pair below `key` and hands them back as a map.
    pub(crate) fn split_below<Q: Ord + ?Sized>(&mut self, key: &Q) -> CowMap<K, V>
    where
        K: Borrow<Q>,
    {
        let Some(root) = &mut self.root else { return CowMap::new() };
        let mut below = CowMap { root: split_below(root, key), len: 0 };
        below.len = below.root.as_deref().map_or(0, count);
        below.shrink_root();
        if node_len(root) == 0 {
            self.root = None;
        }
        self.len -= below.len;
        self.shrink_root();
        below
    }

    fn shrink_root(&mut self) {
        while let Some(root) = &self.root {
            let next = match &**root {
                Node::Inner(children) if children.len() == 1 => Some(children[0].1.clone()),
                node if node_len(node) == 0 => None,
                _ => return,
            };
            self.root = next;
        }
    }

    pub(crate) fn first(&self) -> Option<(&K, &V)> {
        let mut node = self.root.as_deref()?;
        loop {
            match node {
                Node::Leaf(pairs) => return pairs.first().map(|(k, v)| (k, v)),
                Node::Inner(children) => node = &children.first()?.1,
            }
        }
    }

    pub(crate) fn last(&self) -> Option<(&K, &V)> {
        let mut node = self.root.as_deref()?;
        loop {
            match node {
                Node::Leaf(pairs) => return pairs.last().map(|(k, v)| (k, v)),
                Node::Inner(children) => node = &children.last()?.1,
            }
        }
    }

    /// The pair with the largest key that is at most `key`.
    pub(crate) fn floor<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        self.last_where(|other| other.borrow() <= key)
    }

    /// The last pair whose key `is_low` accepts. It must accept all keys up to some point, and none after it.
    #[inline]
    pub(crate) fn last_where(&self, is_low: impl Fn(&K) -> bool + Copy) -> Option<(&K, &V)> {
        last_where(self.root.as_deref()?, is_low)
    }

    /// As [`CowMap::last_where`]. Copies the path to the value where it is shared.
    #[inline]
    pub(crate) fn last_where_mut(&mut self, is_low: impl Fn(&K) -> bool + Copy) -> Option<(&K, &mut V)> {
        last_where_mut(self.root.as_mut()?, is_low)
    }

    /// As [`CowMap::first`]. Copies the path to the value where it is shared.
    #[inline]
    pub(crate) fn first_mut(&mut self) -> Option<&mut V> {
        let mut node = unshared(self.root.as_mut()?);
        loop {
            match node {
                Node::Leaf(pairs) => return pairs.first_mut().map(|(_, value)| value),
                Node::Inner(children) => node = unshared(&mut children.first_mut()?.1),
            }
        }
    }

    /// The pair with the largest key below `key`.
    pub(crate) fn before(&self, key: &K) -> Option<(&K, &V)> {
        self.last_where(|other| other < key)
    }

    /// The pair with the smallest key above `key`.
    pub(crate) fn after(&self, key: &K) -> Option<(&K, &V)> {
        after(self.root.as_deref()?, key)
    }

    /// As [`CowMap::floor`]. Copies the path to the value where it is shared.
    pub(crate) fn floor_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<(&K, &mut V)>
    where
        K: Borrow<Q>,
    {
        self.last_where_mut(|other| other.borrow() <= key)
    }

    pub(crate) fn iter(&self) -> Iter<'_, K, V> {
        self.iter_from::<K>(Start::Edge)
    }

    /// Iterates in ascending order, starting at `from`.
    pub(crate) fn iter_from<Q: Ord + ?Sized>(&self, from: Start<'_, Q>) -> Iter<'_, K, V>
    where
        K: Borrow<Q>,
    {
        let mut iter = Iter { inner: Vec::new(), leaf: &[], at: 0 };
        let Some(mut node) = self.root.as_deref() else { return iter };
        loop {
            match node {
                Node::Inner(children) => {
                    let at = match from {
                        Start::Edge => 0,
                        Start::At(key) | Start::Beyond(key) => child_of(children, key),
                    };
                    iter.inner.push((children, at));
                    node = &children[at].1;
                }
                Node::Leaf(pairs) => {
                    iter.leaf = pairs;
                    iter.at = match from {
                        Start::Edge => 0,
                        Start::At(key) => position(pairs, key).unwrap_or_else(|at| at),
                        Start::Beyond(key) => position(pairs, key).map_or_else(|at| at, |at| at + 1),
                    };
                    return iter;
                }
            }
        }
    }

    /// Iterates in descending order, starting at `from`.
    pub(crate) fn iter_back_from<Q: Ord + ?Sized>(&self, from: Start<'_, Q>) -> IterBack<'_, K, V>
    where
        K: Borrow<Q>,
    {
        let mut iter = IterBack { inner: Vec::new(), leaf: &[], left: 0 };
        let Some(mut node) = self.root.as_deref() else { return iter };
        loop {
            match node {
                Node::Inner(children) => {
                    let at = match from {
                        Start::Edge => children.len() - 1,
                        Start::At(key) | Start::Beyond(key) => child_of(children, key),
                    };
                    iter.inner.push((children, at));
                    node = &children[at].1;
                }
                Node::Leaf(pairs) => {
                    iter.leaf = pairs;
                    iter.left = match from {
                        Start::Edge => pairs.len(),
                        Start::At(key) => position(pairs, key).map_or_else(|at| at, |at| at + 1),
                        Start::Beyond(key) => position(pairs, key).unwrap_or_else(|at| at),
                    };
                    return iter;
                }
            }
        }
    }

    /// Converts the map into a value that can be freed incrementally.
    pub(crate) fn into_debris(self) -> Debris<K, V> {
        Debris { nodes: self.root.into_iter().collect() }
    }
}

fn position<K: Borrow<Q>, V, Q: Ord + ?Sized>(pairs: &[(K, V)], key: &Q) -> Result<usize, usize> {
    // Entry IDs increase, so most searches are for the last key or one after it. Check that first.
    let Some(((last, _), rest)) = pairs.split_last() else { return Err(0) };
    match last.borrow().cmp(key) {
        Ordering::Less => Err(pairs.len()),
        Ordering::Equal => Ok(rest.len()),
        Ordering::Greater => rest.binary_search_by(|(k, _)| k.borrow().cmp(key)),
    }
}

/// The child whose range covers `key`.
fn child_of<K: Borrow<Q>, C, Q: Ord + ?Sized>(children: &[(K, C)], key: &Q) -> usize {
    match children.last() {
        Some((bound, _)) if bound.borrow() <= key => children.len() - 1,
        _ => children[1..].partition_point(|(bound, _)| bound.borrow() <= key),
    }
}

fn first_key<K, V>(node: &Node<K, V>) -> &K {
    match node {
        Node::Leaf(pairs) => &pairs[0].0,
        Node::Inner(children) => &children[0].0,
    }
}

/// Divides `items` among as few nodes as possible.
fn full_nodes<K: Order, V, T>(
    mut items: impl Iterator<Item = (K, T)>,
    node: impl Fn(Vec<(K, T)>) -> Node<K, V>,
) -> Vec<Child<K, V>> {
    let mut nodes = Vec::new();
    while let Some(first) = items.next() {
        let (bound, mut some) = (first.0.bound(), Vec::with_capacity(NODE_MAX));
        some.push(first);
        some.extend(items.by_ref().take(NODE_MAX - 1));
        some.shrink_to_fit();
        nodes.push((bound, Arc::new(node(some))));
    }
    nodes
}

fn node_len<K, V>(node: &Node<K, V>) -> usize {
    match node {
        Node::Leaf(pairs) => pairs.len(),
        Node::Inner(children) => children.len(),
    }
}

fn count<K, V>(node: &Node<K, V>) -> usize {
    match node {
        Node::Leaf(pairs) => pairs.len(),
        Node::Inner(children) => children.iter().map(|(_, child)| count(child)).sum(),
    }
}

/// Splits a full node before an insert at `at`, and returns the right part. An append starts an empty node, so that
/// increasing keys leave nodes full. Any other insert splits the node in half.
fn split_at_for<T>(items: &mut Vec<T>, at: usize) -> Option<Vec<T>> {
    (items.len() >= NODE_MAX).then(|| items.split_off(if at == items.len() { at } else { NODE_MAX / 2 }))
}

/// Grows a full vector by a quarter instead of doubling it. Most nodes are seldom changed again, so more spare
/// capacity would be wasted.
fn make_room<T>(items: &mut Vec<T>) {
    if items.len() == items.capacity() {
        items.reserve_exact((items.len() / 4 + 1).min(NODE_MAX - items.len()));
    }
}

fn insert_item<T>(items: &mut Vec<T>, at: usize, item: T) -> Option<Vec<T>> {
    let right = split_at_for(items, at);
    match right {
        Some(mut right) => {
            if at > items.len() || right.is_empty() {
                make_room(&mut right);
                right.insert(at - items.len(), item);
            } else {
                items.insert(at, item);
            }
            if items.len() < NODE_MAX {
                items.shrink_to(items.len() + items.len() / 4);
            }
            Some(right)
        }
        None => {
            make_room(items);
            items.insert(at, item);
            None
        }
    }
}

fn insert<K: Order, V: Clone>(node: &mut Arc<Node<K, V>>, key: K, value: V) -> Inserted<K, V> {
    match unshared(node) {
        Node::Leaf(pairs) => match position(pairs, &key) {
            Ok(at) => {
                let (key, value) = core::mem::replace(&mut pairs[at], (key, value));
                Inserted::Replaced(key, value)
            }
            Err(at) => match insert_item(pairs, at, (key, value)) {
                None => Inserted::Fit,
                Some(right) => Inserted::Split(right[0].0.bound(), Arc::new(Node::Leaf(right))),
            },
        },
        Node::Inner(children) => {
            let at = child_of(children, &key);
            match insert(&mut children[at].1, key, value) {
                Inserted::Split(bound, right) => match insert_item(children, at + 1, (bound, right)) {
                    None => Inserted::Fit,
                    Some(right) => Inserted::Split(right[0].0.clone(), Arc::new(Node::Inner(right))),
                },
                done => done,
            }
        }
    }
}

fn remove<K: Order + Borrow<Q>, V: Clone, Q: Ord + ?Sized>(
    node: &mut Arc<Node<K, V>>,
    key: &Q,
) -> Option<(K, V)> {
    match unshared(node) {
        Node::Leaf(pairs) => {
            let at = position(pairs, key).ok()?;
            Some(pairs.remove(at))
        }
        Node::Inner(children) => {
            let at = child_of(children, key);
            let removed = remove(&mut children[at].1, key)?;
            tidy(children, at);
            Some(removed)
        }
    }
}

/// Rebalances after a removal under the child `at`: removes the child if it is empty, or merges it with a neighbor if
/// both are small.
fn tidy<K: Order, V: Clone>(children: &mut Vec<Child<K, V>>, at: usize) {
    let len = node_len(&children[at].1);
    if len == 0 {
        children.remove(at);
        return;
    }
    if len >= NODE_FEW {
        return;
    }
    let fits = |children: &[Child<K, V>], i: usize| len + node_len(&children[i].1) <= MERGED_MAX;
    let left = if at > 0 && fits(children, at - 1) {
        at - 1
    } else if at + 1 < children.len() && fits(children, at + 1) {
        at
    } else {
        return;
    };
    let (bound, right) = children.remove(left + 1);
    match (unshared(&mut children[left].1), Arc::unwrap_or_clone(right)) {
        (Node::Leaf(left), Node::Leaf(right)) => left.extend(right),
        (Node::Inner(left), Node::Inner(mut right)) => {
            // A first child's bound is ignored, so it may be stale. This child will no longer be first, so it needs a
            // correct one.
            right[0].0 = bound;
            left.extend(right);
        }
        _ => unreachable!("siblings have the same depth"),
    }
}

/// Splits off what lies below `key`; `node` may be left empty.
fn split_below<K: Order + Borrow<Q>, V: Clone, Q: Ord + ?Sized>(
    node: &mut Arc<Node<K, V>>,
    key: &Q,
) -> Option<Arc<Node<K, V>>> {
    match unshared(node) {
        Node::Leaf(pairs) => {
            let at = position(pairs, key).unwrap_or_else(|at| at);
            let below: Vec<_> = pairs.drain(..at).collect();
            (!below.is_empty()).then(|| Arc::new(Node::Leaf(below)))
        }
        Node::Inner(children) => {
            let at = child_of(children, key);
            let mut below: Vec<_> = children.drain(..at).collect();
            let (bound, child) = &mut children[0];
            if let Some(part) = split_below(child, key) {
                below.push((bound.clone(), part));
            }
            if node_len(child) == 0 {
                children.remove(0);
            }
            (!below.is_empty()).then(|| Arc::new(Node::Inner(below)))
        }
    }
}

/// The number of items at the start whose keys `is_low` accepts. Most searches end at the last item.
#[inline]
fn count_low<K, T>(items: &[(K, T)], is_low: impl Fn(&K) -> bool) -> usize {
    match items.split_last() {
        Some(((last, _), rest)) if !is_low(last) => rest.partition_point(|(key, _)| is_low(key)),
        _ => items.len(),
    }
}

fn last_where<K, V>(node: &Node<K, V>, is_low: impl Fn(&K) -> bool + Copy) -> Option<(&K, &V)> {
    match node {
        Node::Leaf(pairs) => pairs[..count_low(pairs, is_low)].last().map(|(key, value)| (key, value)),
        // The last child with a low bound may have no low key. The result is then the last pair of the previous child.
        Node::Inner(children) => {
            let at = count_low(&children[1..], is_low);
            children[..=at].iter().rev().find_map(|(_, child)| last_where(child, is_low))
        }
    }
}

fn after<'a, K: Ord, V>(node: &'a Node<K, V>, key: &K) -> Option<(&'a K, &'a V)> {
    match node {
        Node::Leaf(pairs) => {
            pairs.get(position(pairs, key).map_or_else(|at| at, |at| at + 1)).map(|(k, v)| (k, v))
        }
        Node::Inner(children) => {
            children[child_of(children, key)..].iter().find_map(|(_, child)| after(child, key))
        }
    }
}

fn last_where_mut<K: Order, V: Clone>(
    node: &mut Arc<Node<K, V>>,
    is_low: impl Fn(&K) -> bool + Copy,
) -> Option<(&K, &mut V)> {
    match unshared(node) {
        Node::Leaf(pairs) => {
            let end = count_low(pairs, is_low);
            pairs[..end].last_mut().map(|(key, value)| (&*key, value))
        }
        Node::Inner(children) => {
            let at = count_low(&children[1..], is_low);
            children[..=at].iter_mut().rev().find_map(|(_, child)| last_where_mut(child, is_low))
        }
    }
}

/// See [`CowMap::iter_from`].
pub(crate) struct Iter<'a, K, V> {
    inner: Vec<(&'a [Child<K, V>], usize)>,
    leaf: &'a [(K, V)],
    at: usize,
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        while self.at >= self.leaf.len() {
            let (children, at) = loop {
                let (children, at) = self.inner.last_mut()?;
                *at += 1;
                if *at < children.len() {
                    break (*children, *at);
                }
                self.inner.pop();
            };
            let mut node = &*children[at].1;
            while let Node::Inner(children) = node {
                self.inner.push((children, 0));
                node = &children[0].1;
            }
            if let Node::Leaf(pairs) = node {
                self.leaf = pairs;
                self.at = 0;
            }
        }
        let (key, value) = &self.leaf[self.at];
        self.at += 1;
        Some((key, value))
    }
}

/// See [`CowMap::iter_back_from`].
pub(crate) struct IterBack<'a, K, V> {
    inner: Vec<(&'a [Child<K, V>], usize)>,
    leaf: &'a [(K, V)],
    left: usize,
}

impl<'a, K, V> Iterator for IterBack<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        while self.left == 0 {
            let (children, at) = loop {
                let (children, at) = self.inner.last_mut()?;
                if *at > 0 {
                    *at -= 1;
                    break (*children, *at);
                }
                self.inner.pop();
            };
            let mut node = &*children[at].1;
            while let Node::Inner(children) = node {
                self.inner.push((children, children.len() - 1));
                node = &children[children.len() - 1].1;
            }
            if let Node::Leaf(pairs) = node {
                self.leaf = pairs;
                self.left = pairs.len();
            }
        }
        self.left -= 1;
        let (key, value) = &self.leaf[self.left];
        Some((key, value))
    }
}

/// A removed map that is being freed a few pairs at a time.
pub(crate) struct Debris<K, V> {
    nodes: Vec<Arc<Node<K, V>>>,
}

impl<K, V> Debris<K, V> {
    /// Frees nodes until `budget`, counted in pairs, is used up. Passes each pair that no clone shares to `shed`.
    /// Returns whether any nodes remain.
    pub(crate) fn drop_slice(&mut self, budget: &mut usize, mut shed: impl FnMut((K, V))) -> bool {
        while *budget > 0 {
            let Some(node) = self.nodes.pop() else { return false };
            // A node that a clone still shares is freed when that clone is dropped.
            match Arc::into_unique(node).map(triomphe::UniqueArc::into_inner) {
                Some(Node::Inner(children)) => {
                    *budget = budget.saturating_sub(1);
                    self.nodes.extend(children.into_iter().map(|(_, child)| child));
                }
                Some(Node::Leaf(pairs)) => {
                    *budget = budget.saturating_sub(pairs.len());
                    pairs.into_iter().for_each(&mut shed);
                }
                None => *budget = budget.saturating_sub(1),
            }
        }
        !self.nodes.is_empty()
    }
}

impl<K: Order + fmt::Debug, V: Clone + fmt::Debug> fmt::Debug for CowMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}
