//! What SORT is asked.

use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// How the elements of a list, a set or a sorted set are ordered, and what is answered of each.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sort {
    /// BY with a star: elements are compared by what stands at this key, with them in the place of the star.
    pub by: Option<Bytes>,
    /// BY without a star: they stay in the order that they have.
    pub unsorted: bool,
    /// GET: what stands at these keys, or for `#` the element, is answered instead of it.
    pub get: Vec<Bytes>,
    /// LIMIT: elements passed over.
    pub offset: u64,
    /// LIMIT: most elements.
    pub count: Option<u64>,
    /// DESC.
    pub descending: bool,
    /// ALPHA: compared as bytes, not as numbers.
    pub alpha: bool,
}

impl Sort {
    /// Whether it holds a copy of another key's value for each element.
    pub fn copies_values(&self) -> bool {
        !self.get.is_empty() || self.by.is_some() && self.alpha
    }

    /// Bytes of its arguments, roughly.
    pub fn weight(&self) -> usize {
        self.by.iter().chain(&self.get).map(|pattern| pattern.len() + 8).sum::<usize>() + 32
    }
}
