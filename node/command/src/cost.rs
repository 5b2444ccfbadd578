//! Shorthands for [`Command::cost`].

use weir_stream::{Command, Growth};

/// A pipeline does not wait for a write that adds less than this to its arguments.
const PIPELINED_BYTES_MAX: usize = 64 << 10;

/// The approximate size of a command in the log, in bytes.
pub fn weight(command: &Command) -> usize {
    command.cost().weight
}

/// Whether `command` can store far more than its own size. Under `maxmemory` a pipeline waits for it, so that the
/// next command is checked against the memory that it took, in whichever shard.
pub fn amplifies(command: &Command) -> bool {
    if command.is_append() {
        return false;
    }
    let cost = command.cost();
    cost.growth > Growth::Value(cost.weight.max(PIPELINED_BYTES_MAX) as u64)
}

/// Whether a command adds data, and so is rejected on a full disk. Acknowledgements, deletions, trims and group reads
/// are still accepted.
pub fn command_grows(command: &Command) -> bool {
    command.cost().grows()
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn a_full_disk_rejects_only_the_commands_that_add_data() {
        let key = Bytes::from_static(b"k");
        let value = Bytes::new();
        let restore = Command::Restore { key: key.clone(), value, ends: None, replace: false };
        assert!(command_grows(&restore));
        assert!(!command_grows(&Command::Flush));
    }
}
