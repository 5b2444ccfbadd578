//! The keyspace events `new`, `overwritten` and `type_changed`.
//!
//! Commands do not emit these events themselves. They are derived from a command's other events, and from which of
//! its keys existed before it.

use crate::command::{Command, HashEdit, Touch};
use crate::machine::{Effect, Event, EventClass, Machine, Unit};
use crate::reply::{Refusal, Reply};
use crate::values::Item;
use alloc::{collections::BTreeMap, vec::Vec};
use core::ops::ControlFlow;
use weir_types::Database;

/// Events of commands that replace a value in place.
const STORES: [&str; 9] = [
    "set",
    "sortstore",
    "sinterstore",
    "sunionstore",
    "sdiffstore",
    "zinterstore",
    "zunionstore",
    "zdiffstore",
    "zrangestore",
];
/// Events of commands that delete their destination and create it again.
const RECREATES: [&str; 3] = ["rename_to", "copy_to", "restore"];
/// Events of a source key. They are emitted before the destination's event, when the destination already exists.
const DEPARTURES: [&str; 2] = ["rename_from", "move_from"];

impl Machine {
    /// Executes a command, and adds these events to its own in the order of Redis.
    pub(crate) fn execute_with_lifecycle(
        &mut self,
        unit: &mut Unit,
        command: &Command,
    ) -> Result<Reply, Refusal> {
        if holds_commands(command) {
            return self.dispatch(unit, command);
        }
        let mut types = BTreeMap::new();
        let _ = command.visit(unit.database, &mut |touch| {
            if let Touch::Key(database, key) = touch {
                types.insert((database, key.clone()), self.type_at(database, key));
            }
            ControlFlow::Continue(())
        });
        let first = unit.effects.len();
        let result = self.dispatch(unit, command);
        let own: Vec<Effect> = unit.effects.drain(first..).collect();
        let imports = matches!(command, Command::EditHash { edit: HashEdit::Replace { .. }, .. });
        let mut departure = None;
        for effect in own {
            match effect {
                Effect::Event(event) if DEPARTURES.contains(&event.name) => departure = Some(event),
                Effect::Event(event) => {
                    let now = self.type_at(event.database, &event.key);
                    let known = types.get_mut(&(event.database, event.key.clone())).filter(|_| now.is_some());
                    let change = known.map(|known| (core::mem::replace(known, now), now));
                    let stores = imports || STORES.contains(&event.name);
                    unit.effects.extend(surround(event, departure.take(), change, stores).map(Effect::Event));
                }
                other => unit.effect(other),
            }
        }
        unit.effects.extend(departure.map(Effect::Event));
        result
    }

    fn type_at(&self, database: Database, key: &[u8]) -> Option<&'static str> {
        self.keyspace.database(database)?.get(key).map(Item::type_name)
    }
}

/// Whether the command only runs other commands, which emit their own events.
fn holds_commands(command: &Command) -> bool {
    matches!(
        command,
        Command::Exec(_)
            | Command::ExecWatched { .. }
            | Command::Script { .. }
            | Command::Checked { .. }
            | Command::InDatabase { .. }
            | Command::WithSettings { .. }
            | Command::Transfer(_)
            | Command::ExpireDue { .. }
    )
}

/// Returns `event` together with the events derived from it, in the order of Redis.
///
/// `change` holds the type of the key before and after the command, if the key exists now. `stores` says whether the
/// command replaces the value in place.
fn surround(
    event: Event,
    departure: Option<Event>,
    change: Option<(Option<&str>, Option<&str>)>,
    stores: bool,
) -> impl Iterator<Item = Event> {
    let recreates = RECREATES.contains(&event.name);
    let is_new = change.is_some_and(|(before, _)| before.is_none() || recreates);
    let replaced = change.filter(|(before, _)| before.is_some() && (recreates || stores));
    let derived = |happened: bool, class, name| happened.then(|| Event { class, name, ..event.clone() });
    let new = derived(is_new, EventClass::New, "new");
    let overwritten = derived(replaced.is_some(), EventClass::Overwritten, "overwritten");
    let type_changed =
        derived(replaced.is_some_and(|(before, now)| before != now), EventClass::TypeChanged, "type_changed");
    let events = match recreates {
        true => [new, departure, Some(event), overwritten, type_changed],
        false => [new, departure, overwritten, type_changed, Some(event)],
    };
    events.into_iter().flatten()
}
