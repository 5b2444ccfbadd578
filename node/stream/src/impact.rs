//! How a command can affect the clients that are blocked on its keys, judged from the command alone.
//!
//! A leader uses this to order its proposals. It never affects what apply does.

use crate::delivery::DeliveryCommand;
use crate::{
    AddId, Command, Database, ExpireWhen, GroupChange, Key, ListEdit, Op, SetEdit, SortedSetEdit, Trim,
    TrimTo,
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
        self.impacts_in(Database::ZERO, true, visit);
    }

    /// `runs` is false if a condition may keep the command from running.
    fn impacts_in(&self, database: Database, runs: bool, visit: &mut ImpactVisitor<'_>) {
        match self {
            Command::InDatabase { database, command } => command.impacts_in(*database, runs, visit),
            Command::WithRefs { command, .. } | Command::WithSettings { command, .. } => {
                command.impacts_in(database, runs, visit)
            }
            Command::Checked { command, .. } => command.impacts_in(database, false, visit),
            Command::Exec(ops) | Command::ExecWatched { ops, .. } | Command::Script { ops, .. } => {
                for op in ops {
                    if let Op::Command(command) = op {
                        command.impacts_in(database, runs && matches!(self, Command::Exec(_)), visit);
                    }
                }
            }
            Command::Flush | Command::FlushAll => visit(None, Impact::Takes),
            Command::SwapDatabases(..) => visit(None, Impact::Replaces),
            Command::Move { key, database: to } => {
                visit(Some((database, key)), Impact::Takes);
                visit(Some((*to, key)), Impact::Replaces);
            }
            Command::CopyTo { to, database, .. } => visit(Some((*database, to)), Impact::Replaces),
            _ => self.key_impacts(runs, &mut |key, impact| visit(Some((database, key)), impact)),
        }
    }

    fn key_impacts(&self, runs: bool, visit: &mut dyn FnMut(&Key, Impact)) {
        let adds = |kind, count, certain| Impact::Adds { kind, count, certain: certain && runs };
        let mut on_all = |impact| self.keys().for_each(|key| visit(key, impact));
        match self {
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
                _ => on_all(Impact::Takes),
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
                _ => on_all(Impact::Takes),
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
                DeliveryCommand::Schedule { .. } | DeliveryCommand::Cancel { .. } => {}
                _ => on_all(Impact::Takes),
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
            | Command::TouchConsumer { .. } => {}
            _ => on_all(Impact::Takes),
        }
    }
}
