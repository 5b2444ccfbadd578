//! The arguments of SORT.

use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// How SORT orders the elements of a list, set or sorted set, and what it returns for each.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sort {
    /// BY with a `*`: elements are compared by the value of the key that results from substituting them for the `*`.
    pub by: Option<Bytes>,
    /// BY without a `*`: the elements are not sorted.
    pub unsorted: bool,
    /// GET: patterns of the keys whose values are returned instead of each element. `#` stands for the element
    /// itself.
    pub get: Vec<Bytes>,
    /// LIMIT: the number of elements to skip.
    pub offset: u64,
    /// LIMIT: the maximum number of elements to return.
    pub count: Option<u64>,
    /// DESC.
    pub descending: bool,
    /// ALPHA: compared as bytes, not as numbers.
    pub alpha: bool,
}

impl Sort {
    /// Whether sorting keeps a copy of another key's value in memory for each element.
    #[doc(hidden)]
    pub fn copies_values(&self) -> bool {
        !self.get.is_empty() || self.by.is_some() && self.alpha
    }

    /// The approximate size of its arguments in bytes.
    pub fn weight(&self) -> usize {
        self.by.iter().chain(&self.get).map(|pattern| pattern.len() + 8).sum::<usize>() + 32
    }
}
