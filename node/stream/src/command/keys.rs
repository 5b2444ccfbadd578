//! An iterator over the keys of a command or query.

use super::{GroupReadId, Key, Op, ReadId};
use alloc::boxed::Box;
use bytes::Bytes;
use core::slice;

/// Keys in the order in which they were given; a key given twice comes twice.
pub struct Keys<'a>(pub(crate) Inner<'a>);

pub(crate) enum Inner<'a> {
    None,
    One(&'a Key),
    Two(&'a Key, &'a Key),
    Many(slice::Iter<'a, Key>),
    Read(slice::Iter<'a, (Key, ReadId)>),
    GroupRead(slice::Iter<'a, (Key, GroupReadId)>),
    Ops(slice::Iter<'a, Op>, Box<Keys<'a>>),
    Pairs(slice::Iter<'a, (Key, Bytes)>),
    Watched(slice::Iter<'a, (Key, u64)>, slice::Iter<'a, Op>),
}

impl<'a> Keys<'a> {
    pub(crate) fn many(keys: &'a [Key]) -> Keys<'a> {
        Keys(Inner::Many(keys.iter()))
    }

    pub(crate) fn two(first: &'a Key, second: &'a Key) -> Keys<'a> {
        Keys(Inner::Two(first, second))
    }
}

impl<'a> Iterator for Keys<'a> {
    type Item = &'a Key;

    fn next(&mut self) -> Option<&'a Key> {
        match &mut self.0 {
            Inner::None => None,
            Inner::One(key) => {
                let key = *key;
                self.0 = Inner::None;
                Some(key)
            }
            Inner::Two(first, second) => {
                let (first, second) = (*first, *second);
                self.0 = Inner::One(second);
                Some(first)
            }
            Inner::Many(keys) => keys.next(),
            Inner::Read(keys) => keys.next().map(|(key, _)| key),
            Inner::GroupRead(keys) => keys.next().map(|(key, _)| key),
            Inner::Pairs(pairs) => pairs.next().map(|(key, _)| key),
            Inner::Watched(watched, ops) => match watched.next() {
                Some((key, _)) => Some(key),
                None => {
                    self.0 = Inner::Ops(ops.clone(), Box::new(Keys(Inner::None)));
                    self.next()
                }
            },
            Inner::Ops(ops, now) => loop {
                if let Some(key) = now.next() {
                    return Some(key);
                }
                **now = ops.next()?.keys();
            },
        }
    }
}

impl Op {
    /// The keys that the element names.
    pub fn keys(&self) -> Keys<'_> {
        match self {
            Op::Command(command) => command.keys(),
            Op::Query(query) => query.keys(),
            Op::Answer(_) => Keys(Inner::None),
        }
    }
}
