//! Commands inside MULTI that change the cluster map or the settings, such as SCRIPT LOAD and CONFIG SET.
//!
//! They cannot be part of a shard's log entry. They run in their order once that entry is applied, and not at all if the
//! transaction aborts. Later commands that read what they change wait with them.

use crate::frontend::connection::pipeline::deferred::{Started, covers_all_nodes};
use crate::frontend::connection::pipeline::finish::ReplySource;
use crate::handlers::{dispatch, scripts};
use crate::session::{Queued, Session, Transaction};
use bytes::Bytes;
use std::collections::BTreeMap;
use weir_command::request::acl::AclCall;
use weir_command::request::functions::FunctionCall;
use weir_command::request::scripts::{Scripting, Text};
use weir_command::{Control, error};
use weir_script::source::sha1_hex;
use weir_stream::Reply;

/// Refuses a transaction in which FCALL would run a library that an earlier command of it replaces or deletes.
pub(crate) fn check(transaction: &Transaction) -> Result<(), Reply> {
    let queued = transaction.queued.iter().map(|(queued, _)| queued);
    let mut after_change = queued
        .skip_while(|queued| !matches!(queued, Queued::Control(Control::Function(FunctionCall::Change(_)))));
    if after_change
        .any(|queued| matches!(queued, Queued::Script(call) if matches!(call.text, Text::Function(_))))
    {
        return Err(error(
            "EXECABORT Transaction discarded because of: FCALL cannot follow a change of function libraries in the same \
             transaction. Change the libraries before MULTI",
        ));
    }
    Ok(())
}

/// The changes that a transaction has deferred so far, while EXEC goes through its commands.
#[derive(Default)]
pub(super) struct DeferredChanges {
    defers: bool,
    flushes_scripts: bool,
    /// Scripts that the transaction will have cached by this point, by SHA-1.
    scripts: BTreeMap<Vec<u8>, Bytes>,
}

impl DeferredChanges {
    /// Whether `call` has to wait for the log entry.
    pub(super) fn defers(&self, session: &Session, call: &Control) -> bool {
        let reads_metadata = matches!(
            call,
            Control::Acl(_) | Control::Scripting(_) | Control::Function(_) | Control::ConfigGet(_)
        );
        call.changes_metadata() || self.defers && reads_metadata && !covers_all_nodes(session, call)
    }

    /// Postpones `call` until the log entry is applied, and notes its effect on the script cache.
    pub(super) fn defer(&mut self, call: Control) -> ReplySource {
        self.defers = true;
        match &call {
            Control::Scripting(Scripting::Load(text)) => self.add_script(text),
            Control::Scripting(Scripting::Flush) => {
                (self.flushes_scripts, self.scripts) = (true, BTreeMap::new())
            }
            _ => {}
        }
        ReplySource::Then(Box::new(move |node, session| {
            if matches!(&call, Control::Acl(AclCall::DelUser(names)) if names.contains(&session.user.name)) {
                // A client that deletes its own user is disconnected only after the reply.
                session.closing = true;
                session.client.update(|state| state.leaving = true);
            }
            let (user, kind) = (session.user.name.clone(), session.client.kind);
            Started::Deferred(Box::pin(dispatch::metadata(
                node.clone(),
                call,
                user,
                kind,
                session.client.binding(),
            )))
        }))
    }

    fn add_script(&mut self, text: &Bytes) {
        self.scripts.insert(sha1_hex(text).into_bytes(), text.clone());
    }

    /// Lets EVALSHA see the effect of an earlier SCRIPT LOAD or SCRIPT FLUSH.
    pub(super) fn resolve(&mut self, text: &mut Text) -> Result<(), Reply> {
        match text {
            Text::Given(given) if self.flushes_scripts => self.add_script(given),
            Text::Named(sha) if self.defers => match self.scripts.get(&sha.to_ascii_lowercase()) {
                Some(loaded) => *text = Text::Given(loaded.clone()),
                None if self.flushes_scripts => return Err(error(scripts::NO_SCRIPT)),
                None => {}
            },
            _ => {}
        }
        Ok(())
    }

    /// Whether the connection's next command has to wait for EXEC.
    pub(super) fn has_deferred(&self) -> bool {
        self.defers
    }
}
