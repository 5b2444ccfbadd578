//! HIMPORT: a connection declares the fields of its hashes once, as a *fieldset*, and then sends only values.
//!
//! Fieldsets belong to the connection or the running script. They never reach the log, which gets whole hashes.

use super::{Control, Request};
use crate::errors::{Refused, error};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;
use weir_stream::{Command, HashEdit, Reply};

/// HIMPORT PREPARE, DISCARD and DISCARDALL.
#[derive(Debug, Clone)]
pub enum FieldsetCall {
    /// PREPARE, with the fieldset's name and its distinct fields.
    Prepare(Bytes, Vec<Bytes>),
    /// DISCARD.
    Discard(Bytes),
    /// DISCARDALL.
    DiscardAll,
}

/// HIMPORT SET.
#[derive(Debug)]
pub struct Import {
    /// The key of the hash.
    pub key: Bytes,
    /// The name of the fieldset.
    pub fieldset: Bytes,
    /// A value for each field, in the order in which fields were prepared.
    pub values: Vec<Bytes>,
}

/// The prepared fieldsets, by name. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Fieldsets {
    sets: Arc<BTreeMap<Bytes, Vec<Bytes>>>,
    bytes: usize,
}

/// The memory overhead of a name.
const NAME_BYTES: usize = size_of::<Bytes>();

impl Fieldsets {
    /// Executes a call and returns its reply. PREPARE fails if the fieldsets would exceed `bytes_max`.
    pub fn change(&mut self, call: FieldsetCall, bytes_max: usize) -> Reply {
        match call {
            FieldsetCall::Prepare(name, fields) => {
                let bytes = self.bytes - self.bytes_of(&name) + weight(&name, &fields);
                if bytes > bytes_max {
                    return error("ERR too many fieldsets (client-query-buffer-limit)");
                }
                self.bytes = bytes;
                Arc::make_mut(&mut self.sets).insert(Bytes::copy_from_slice(&name), copied(&fields));
                Reply::Ok
            }
            FieldsetCall::Discard(name) if self.sets.contains_key(&name) => {
                self.bytes -= self.bytes_of(&name);
                Arc::make_mut(&mut self.sets).remove(&name);
                Reply::Int(1)
            }
            FieldsetCall::Discard(_) => Reply::Int(0),
            FieldsetCall::DiscardAll => Reply::Int(std::mem::take(self).sets.len() as i64),
        }
    }

    /// Expands HIMPORT SET into its write, and returns any other request unchanged.
    pub fn resolve(&self, request: Request) -> Result<Request, Refused> {
        match request {
            Request::Control(Control::Import(import)) => self.command(import).map(Request::write),
            other => Ok(other),
        }
    }

    /// The write that an import stands for.
    pub fn command(&self, import: Import) -> Result<Command, Refused> {
        let Import { key, fieldset, values } = import;
        let fields = self.sets.get(&fieldset).ok_or_else(|| Refused::from("ERR no such fieldset"))?;
        if fields.len() != values.len() {
            return Err(Refused::from("ERR value count does not match fieldset field count"));
        }
        let pairs = fields.iter().cloned().zip(values).collect();
        Ok(Command::EditHash { key, edit: HashEdit::Replace { pairs } })
    }

    fn bytes_of(&self, name: &Bytes) -> usize {
        self.sets.get(name).map_or(0, |fields| weight(name, fields))
    }
}

fn weight(name: &Bytes, fields: &[Bytes]) -> usize {
    std::iter::once(name).chain(fields).map(|name| name.len() + NAME_BYTES).sum()
}

/// Copies the fields, so that they do not keep the client's whole input buffer alive.
fn copied(fields: &[Bytes]) -> Vec<Bytes> {
    let mut all = Bytes::from(fields.concat());
    fields.iter().map(|field| all.split_to(field.len())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn prepare(name: &'static str, fields: &[&'static str]) -> FieldsetCall {
        FieldsetCall::Prepare(name.into(), fields.iter().map(|&field| field.into()).collect())
    }

    #[test]
    fn discarding_a_fieldset_frees_its_room() {
        let mut sets = Fieldsets::default();
        let room = weight(&"one".into(), &["a".into(), "b".into()]);
        for _ in 0..3 {
            assert_eq!(
                sets.change(prepare("one", &["a", "b"]), room),
                Reply::Ok,
                "in place of the one before"
            );
        }
        assert!(matches!(sets.change(prepare("two", &["a"]), room), Reply::Error(_)));
        assert_eq!(sets.change(FieldsetCall::Discard("two".into()), room), Reply::Int(0));
        assert_eq!(sets.change(FieldsetCall::Discard("one".into()), room), Reply::Int(1));
        assert_eq!(sets.change(prepare("two", &["a"]), room), Reply::Ok);
        assert_eq!(sets.change(FieldsetCall::DiscardAll, room), Reply::Int(1));
        assert_eq!(sets.bytes, 0);
    }
}
