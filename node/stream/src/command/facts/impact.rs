//! How a command can affect the clients that are blocked on its keys, judged from the command alone.
//!
//! A leader uses this to order its proposals. It never affects what apply does.

use crate::delivery::DeliveryCommand;
use crate::{
    AddId, Command, Context, Database, Element, ExpireWhen, GroupChange, Key, ListEdit, SetEdit,
    SortedSetEdit, Trim, TrimTo,
};

/// A trim that keeps this many entries is assumed to keep those that were just added.
const HARMLESS_MAXLEN_MIN: u64 = 100;

/// What a command adds to a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Added {
    /// Stream entries.
    Entries,
    /// Pending entries that any consumer may claim.
    Released,
    /// List elements.
    Elements,
    /// Sorted set members.
    Members,
}

/// The effect of a command on one key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Impact {
    /// It adds to the key.
    Adds {
        /// The type of the additions.
        kind: Added,
        /// At most this many.
        count: u64,
        /// Exactly that many, unless the key has another type.
        certain: bool,
    },
    /// It may make anything available, or remove it.
    Replaces,
    /// It may remove what a blocked client would get.
    Takes,
}

/// Receives an impact with its database and key. `None` stands for any key of any database.
pub type ImpactVisitor<'v> = dyn FnMut(Option<(Database, &Key)>, Impact) + 'v;

impl Command {
    /// Visits its impacts in order, including those of the commands within it.
    pub fn visit_impacts(&self, visit: &mut ImpactVisitor<'_>) {
        self.walk(&mut |element, context| match element {
            Element::Command(command) => command.own_impacts(context, visit),
            Element::Query(_) | Element::Answer(_) => {}
        });
    }

    fn own_impacts(&self, context: Context, anywhere: &mut ImpactVisitor<'_>) {
        let adds =
            |kind, count, certain| Impact::Adds { kind, count, certain: certain && !context.conditional };
        let mut visit = |key: &Key, impact| anywhere(Some((context.database, key)), impact);
        let mut on_all = |impact| self.keys().for_each(|key| visit(key, impact));
        match self {
            wrapper!() => {}
            Command::Flush | Command::FlushAll => anywhere(None, Impact::Takes),
            Command::SwapDatabases(..) => anywhere(None, Impact::Replaces),
            Command::Move { key, database } => {
                visit(key, Impact::Takes);
                anywhere(Some((*database, key)), Impact::Replaces);
            }
            Command::CopyTo { to, database, .. } => anywhere(Some((*database, to)), Impact::Replaces),
            Command::Xadd(add) => on_all(adds(Added::Entries, 1, add.id == AddId::Auto && !add.no_mkstream)),
            Command::EditList { keys, edit } => match edit {
                ListEdit::Push { elements, only_if_present, .. } => {
                    on_all(adds(Added::Elements, elements.len() as u64, !only_if_present));
                }
                ListEdit::Insert { .. } => on_all(adds(Added::Elements, 1, false)),
                ListEdit::Move { .. } | ListEdit::MoveMany { .. } => {
                    let count = if let ListEdit::MoveMany { count, .. } = edit { *count } else { 1 };
                    let impacts = [Impact::Takes, adds(Added::Elements, count, false)];
                    keys.iter().zip(impacts).for_each(|(key, impact)| visit(key, impact));
                }
                ListEdit::Pop { .. }
                | ListEdit::PopAny { .. }
                | ListEdit::Set { .. }
                | ListEdit::Remove { .. }
                | ListEdit::Trim { .. } => on_all(Impact::Takes),
            },
            Command::EditSortedSet { keys, edit } => match edit {
                // A member may be named twice.
                SortedSetEdit::Add { members, only, .. } => {
                    let certain = members.len() == 1 && only.present != Some(true);
                    on_all(adds(Added::Members, members.len() as u64, certain));
                }
                SortedSetEdit::Increment { only, .. } => {
                    on_all(adds(Added::Members, 1, only.present != Some(true)));
                }
                SortedSetEdit::StoreRange(_) | SortedSetEdit::StoreCombined(_) => {
                    keys.iter().take(1).for_each(|key| visit(key, Impact::Replaces));
                }
                SortedSetEdit::Remove { .. }
                | SortedSetEdit::RemoveSpan(..)
                | SortedSetEdit::Pop { .. }
                | SortedSetEdit::PopFirst { .. } => on_all(Impact::Takes),
            },
            Command::Rename { from, to, .. } => {
                visit(from, Impact::Takes);
                visit(to, Impact::Replaces);
            }
            Command::Copy { to, .. } | Command::Sort { to, .. } => visit(to, Impact::Replaces),
            // A reader whose group was deleted must get its error, not an entry of the new group.
            Command::Xgroup { change: GroupChange::Create { .. }, .. } | Command::Restore { .. } => {
                on_all(Impact::Replaces)
            }
            // Readers with CLAIM wait for released entries.
            Command::Xnack(nack) => on_all(adds(Added::Released, nack.ids.len() as u64, false)),
            Command::Delivery(command) => match &**command {
                // Blocked readers share the log entry of the timers that they wait for.
                DeliveryCommand::Sweep { key, .. } => visit(key, adds(Added::Entries, 1, false)),
                DeliveryCommand::DeadLetter { target, letters, .. } => {
                    visit(target, adds(Added::Entries, letters.len() as u64, false));
                }
                DeliveryCommand::Schedule { .. }
                | DeliveryCommand::Reschedule { .. }
                | DeliveryCommand::CorrectRules
                | DeliveryCommand::Cancel { .. } => {}
                DeliveryCommand::SetPolicy { .. } | DeliveryCommand::RetainUnacked { .. } => {
                    on_all(Impact::Takes)
                }
            },
            Command::EditSet { edit, .. } if !matches!(edit, SetEdit::Store { .. }) => {}
            Command::Xtrim { trim: Trim { to: TrimTo::MaxLen(HARMLESS_MAXLEN_MIN..), .. }, .. }
            | Command::Expire { when: ExpireWhen::In(1..), .. }
            | Command::ExpireDue { .. }
            | Command::Persist { .. }
            | Command::EditHash { .. }
            | Command::Xack { .. }
            | Command::Xackdel { .. }
            | Command::Xidmprecord { .. }
            | Command::SetOwnedSlots { .. }
            | Command::Configure(_)
            | Command::Transfer(_)
            | Command::ExpireRecords { .. }
            | Command::Receipts(_)
            | Command::TouchConsumer { .. } => {}
            Command::Xdel { .. }
            | Command::Xtrim { .. }
            | Command::Xsetid { .. }
            | Command::Xgroup { .. }
            | Command::Xreadgroup(..)
            | Command::Xclaim(..)
            | Command::Xautoclaim { .. }
            | Command::Del { .. }
            | Command::Set(..)
            | Command::Expire { .. }
            | Command::Xcfgset { .. }
            | Command::Xdelex { .. }
            | Command::XreadgroupWithin { .. }
            | Command::EditString { .. }
            | Command::SetMany { .. }
            | Command::EditSet { .. }
            | Command::SetManyIf(..)
            | Command::Retain { .. }
            | Command::EditBits { .. }
            | Command::RetainBytes { .. } => on_all(Impact::Takes),
        }
    }
}
