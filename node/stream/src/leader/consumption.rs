//! Sizes destructive reads before they are proposed. Once one is applied, dropping its reply would lose data.

use crate::command::{Command, Element, HashEdit, ListEdit, SetEdit, SortedSetEdit, Stamp, Xreadgroup};
use crate::machine::Machine;
use crate::reply::{DELIVERY_BYTES_MAX, ReplyLimit};
use crate::values::{Item, Stats};

/// Small entries are about this many times larger in a reply than in their blocks.
const EXPANSION: u64 = 4;

/// A leader's limits on group reads of new entries. It enforces them by adding a MAXSIZE to the logged
/// command.
#[derive(Debug, Clone, Copy)]
pub struct DeliveryLimits {
    /// A read that may deliver more entries than this is open-ended.
    pub entries_max: usize,
    /// The size limit for an open-ended read without MAXSIZE, in a shard that has entries on disk.
    pub open_bytes_max: u64,
    /// The size limit for all group reads of one command together.
    pub total_bytes_max: u64,
    /// The size limit for a read that also returns pending entries, because those count toward the reply
    /// limit.
    pub reply_bytes_max: u64,
}

impl DeliveryLimits {
    /// The MAXSIZE for a single XREADGROUP without options, in a shard with these `stats`.
    pub fn max_size(&self, read: &Xreadgroup, stats: &Stats) -> Option<u64> {
        self.narrow(read, false, None, stats)
    }

    /// Gives a MAXSIZE to each group read within `command` that could exceed a limit.
    pub fn impose(&self, command: &mut Command, stats: &Stats) {
        let Some(share) = self.total_bytes_max.checked_div(command.cost().deliveries as u64) else { return };
        let each = DeliveryLimits { total_bytes_max: share.max(1), ..*self };
        command.edit_leaves(&mut |leaf| {
            if let Command::XreadgroupWithin { read, claim_min_idle_ms, limits } = leaf {
                limits.max_size = each.narrow(read, claim_min_idle_ms.is_some(), limits.max_size, stats);
            } else if let Command::Xtake(take)
            | Command::XtakeWithin { take, .. }
            | Command::XtakeWithRetries { take, .. } = leaf
            {
                take.max_size = each.max_size(&take.read, stats);
            } else if let Command::Xreadgroup(read) = leaf
                && let max_size @ Some(_) = each.max_size(read, stats)
            {
                *leaf = read.clone().within(max_size);
            }
        });
    }

    /// Whether a read of both new and pending entries within `command` exceeds a limit. Such a read cannot be
    /// given a MAXSIZE. It is therefore run on a clone of `state`, after the writes that precede it, so that
    /// it can be refused before it delivers anything.
    pub fn refuses(&self, command: &Command, state: &Machine) -> bool {
        let share = self.total_bytes_max / command.cost().deliveries.max(1) as u64;
        let limit = ReplyLimit::new(usize::try_from(self.reply_bytes_max).unwrap_or(usize::MAX));
        let stamp = Stamp { now_ms: state.last_stamp_ms() };
        let (mut state, writes) = (state.clone(), command.writes());
        let last = writes.iter().rposition(|(_, write)| write.bare().own_cost().mixes_history);
        writes[..last.map_or(0, |at| at + 1)].iter().any(|&(database, write)| {
            let leaf = write.bare();
            if !leaf.own_cost().mixes_history {
                // Skip amplifying writes, because they have not been checked against `maxmemory` yet. Copies
                // must still run, because they can create the stream that is read.
                let is_copy =
                    matches!(leaf, Command::Copy { .. } | Command::CopyTo { .. } | Command::Restore { .. });
                if is_copy || !leaf.own_cost().amplifies() {
                    state.apply(stamp, &write.clone().in_database(database), false);
                }
                return false;
            }
            // MAXSIZE counts less than twice an entry's size in the reply, so a limit of twice the share
            // never cuts short a reply that fits.
            let mut probe = leaf.clone();
            if let Command::XreadgroupWithin { limits, .. } = &mut probe {
                limits.max_size = Some(limits.max_size.unwrap_or(u64::MAX).min(2 * share));
            } else if let Command::Xreadgroup(read) = leaf {
                probe = read.clone().within(Some(2 * share));
            }
            let reply = state.apply_within(stamp, &probe.in_database(database), Some(limit), false).reply;
            reply.is_too_large() || reply.size().payload_bytes as u64 > share
        })
    }

    fn narrow(&self, read: &Xreadgroup, claims: bool, asked: Option<u64>, stats: &Stats) -> Option<u64> {
        // Do not limit a read of pending entries, because the client would mistake a truncated list for the
        // whole.
        if !read.keys.iter().all(|(_, from)| from.is_new()) {
            return asked;
        }
        let is_open = asked.is_none() && read.may_exceed(self.entries_max);
        let exceeds_memory = stats.cold_bytes > 0 && stats.data_bytes() > self.open_bytes_max;
        let bounds = [
            asked,
            (is_open && exceeds_memory).then_some(self.open_bytes_max),
            (stats.data_bytes() > self.total_bytes_max / EXPANSION).then_some(self.total_bytes_max),
            claims.then_some(self.reply_bytes_max),
        ];
        bounds.into_iter().flatten().min()
    }
}

impl Machine {
    /// Estimates the bytes that the destructive reads within `command` return, from the average size of an element.
    pub fn consumed_bytes(&self, command: &Command) -> u64 {
        let (mut popped, mut delivered) = (0u64, 0u64);
        command.walk(&mut |element, context| {
            let Element::Command(leaf) = element else { return };
            let cost = leaf.own_cost();
            let Some(keys) =
                self.keyspace.database(context.database).filter(|_| cost.consumes && context.replies)
            else {
                return;
            };
            let wanted = match leaf {
                Command::EditList { edit: ListEdit::Pop { count, .. }, .. }
                | Command::EditSet { edit: SetEdit::Pop { count }, .. }
                | Command::EditSortedSet { edit: SortedSetEdit::Pop { count, .. }, .. } => count.unwrap_or(1),
                Command::EditHash {
                    edit: HashEdit::GetRemove { fields } | HashEdit::GetExpire { fields, .. },
                    ..
                } => fields.len() as u64,
                other => other.taken_max(),
            };
            let values = leaf.keys().filter_map(|key| keys.get(key)).map(Item::extent);
            let mut sizes = values.map(|(len, bytes)| bytes / len.max(1) * wanted.min(len));
            match cost.deliveries {
                0 => popped = popped.saturating_add(sizes.next().unwrap_or(0)),
                _ => delivered = sizes.fold(delivered, u64::saturating_add),
            }
        });
        popped.saturating_add(delivered.min(DELIVERY_BYTES_MAX as u64))
    }
}
