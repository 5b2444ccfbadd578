//! Collects the keys that a log entry changes, for client-side caching (CLIENT TRACKING).

use crate::planted;
use crate::services::ChangeSink;
use crate::state::Core;
use std::collections::BTreeMap;
use weir_stream::transfer::Transfer;
use weir_stream::{Command, Element, Key, Touched};

pub(super) struct Changes<'a> {
    sink: &'a dyn ChangeSink,
    /// The keys that the entry has used, or `None` once a command may have changed any key.
    keys: Option<BTreeMap<Key, Use>>,
    may_move_slots: bool,
}

struct Use {
    /// The position of the first command that used the key.
    command: usize,
    changed: bool,
    is_attributable: bool,
}

impl<'a> Changes<'a> {
    /// Returns a collector if any client tracks keys. Call it under the state lock, so that a client that
    /// starts tracking later reads the state after this entry.
    pub(super) fn if_wanted(core: &'a Core) -> Option<Changes<'a>> {
        let sink = &*core.node.services()?.changes;
        sink.is_active().then(|| Changes { sink, keys: Some(BTreeMap::new()), may_move_slots: false })
    }

    pub(super) fn add(&mut self, position: usize, command: &Command, touched: Option<Vec<Touched>>) {
        self.may_move_slots |= match command.inner() {
            Command::Transfer(step) => !matches!(step, Transfer::Flush | Transfer::FlushAll),
            other => matches!(other, Command::SetOwnedSlots { .. }),
        };
        let (Some(keys), Some(touched)) = (&mut self.keys, touched) else {
            self.keys = None;
            return;
        };
        let writes = writes_per_key(command);
        for Touched { key, was_due, changed, .. } in touched {
            // A key that one command creates and deletes again looks unchanged, although a client may have
            // read it in between. Treat any key with several writes as changed.
            let changed = changed || writes.get(&key).is_some_and(|count| *count > 1);
            let known =
                keys.entry(key).or_insert(Use { command: position, changed: false, is_attributable: true });
            known.changed |= planted::key_changed(changed, was_due);
            // A script command can contain the scripts of several clients, so its changes belong to no single
            // client.
            known.is_attributable &= known.command == position && !was_due && !command.is_script();
        }
    }

    pub(super) fn report(self, index: u64) {
        let keys = match self.keys {
            Some(keys) => keys,
            None if self.may_move_slots => return self.sink.everything_changed(),
            None => return self.sink.any_key_changed(index),
        };
        for (key, known) in keys.iter().filter(|(_, known)| known.changed) {
            self.sink.key_changed(index, key, known.is_attributable);
        }
    }
}

fn writes_per_key(command: &Command) -> BTreeMap<&Key, usize> {
    use Command::{Checked, Exec, ExecWatched, InDatabase, Script, WithRefs, WithSettings};
    let mut writes = BTreeMap::new();
    command.walk(&mut |element, _| match element {
        Element::Command(Exec(_) | ExecWatched { .. } | Script { .. } | Checked { .. }) => {}
        Element::Command(InDatabase { .. } | WithRefs { .. } | WithSettings { .. }) => {}
        Element::Command(write) => write.keys().for_each(|key| *writes.entry(key).or_default() += 1),
        Element::Query(_) | Element::Answer(_) => {}
    });
    writes
}
