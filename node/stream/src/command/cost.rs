//! The resources that a write needs, for admission control. None of this affects what apply does to the state.

/// A write that creates a value of up to this size does not count as amplifying, however small the command
/// is.
const SMALL_VALUE_BYTES: u64 = 1024;

/// How much data a write can add, least first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Growth {
    /// Nothing but bookkeeping. Such writes are accepted on a full disk.
    #[default]
    None,
    /// About the size of its arguments.
    Arguments,
    /// A value of this many bytes, from a request that may be much smaller.
    Value(u64),
    /// A value made from other keys.
    Derived,
}

/// The cost of a command, including all commands within it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Cost {
    /// Its approximate size in the log, in bytes.
    pub weight: usize,
    /// The greatest growth of any of its writes.
    pub growth: Growth,
    /// It is refused above `maxmemory`, like the commands that Redis flags `denyoom`.
    pub needs_memory: bool,
    /// Whether the command removes the values that it returns, as a pop does. Dropping its reply would then
    /// lose them.
    pub consumes: bool,
    /// The number of group reads that deliver new entries to the client.
    pub deliveries: usize,
    /// Whether one of those group reads also asks for pending entries by ID.
    pub mixes_history: bool,
}

impl Cost {
    /// Whether the command may add data.
    pub fn grows(self) -> bool {
        self.growth != Growth::None
    }

    /// Whether the command may store far more than the client sent.
    pub fn amplifies(self) -> bool {
        self.growth > Growth::Value(SMALL_VALUE_BYTES)
    }

    pub(crate) fn new(weight: usize, grows: bool) -> Cost {
        Cost {
            weight,
            growth: if grows { Growth::Arguments } else { Growth::None },
            needs_memory: grows,
            ..Cost::default()
        }
    }

    pub(crate) fn plain(weight: usize) -> Cost {
        Cost::new(weight, false)
    }

    pub(crate) fn storing(weight: usize) -> Cost {
        Cost::new(weight, true)
    }

    pub(crate) fn with(self, growth: Growth) -> Cost {
        Cost { growth, needs_memory: true, ..self }
    }

    pub(crate) fn needing_memory(self, needs_memory: bool) -> Cost {
        Cost { needs_memory, ..self }
    }

    pub(crate) fn consuming(self, consumes: bool) -> Cost {
        Cost { consumes, ..self }
    }
}
