//! HIMPORT inside a transaction. A field set that is prepared there applies to the later imports of that transaction. The
//! connection keeps it only if the transaction commits.

use crate::frontend::connection::prepare::hash_edit_size;
use crate::session::{Origin, Queued};
use bytes::Bytes;
use weir_command::request::import::Fieldsets;
use weir_command::{Control, error};
use weir_stream::{Command, Op};

/// The prepared field sets as of one command of a transaction.
pub(crate) struct Imports {
    fieldsets: Fieldsets,
    /// The transaction prepares or discards a field set.
    pub(crate) prepares: bool,
    /// The size of all commands. An import grows beyond what the client sent, because its field names are added.
    pub(crate) bytes: usize,
    bytes_max: usize,
}

impl Imports {
    /// Starts from the connection's `fieldsets`. The queued commands take `bytes`, and may grow to `bytes_max`.
    pub(crate) fn new(fieldsets: Fieldsets, bytes: usize, bytes_max: usize) -> Self {
        Imports { fieldsets, prepares: false, bytes, bytes_max }
    }

    /// Turns an import into a complete write, and records changes to field sets. It must see all commands in order.
    pub(crate) fn resolve(&mut self, queued: Queued, origin: &Origin) -> Queued {
        match queued {
            Queued::Control(Control::Fieldset(call)) => {
                self.prepares = true;
                self.fieldsets.change(call.clone(), self.bytes_max);
                Queued::Control(Control::Fieldset(call))
            }
            Queued::Control(Control::Import(import)) => match self.fieldsets.command(import) {
                Ok(command) => self.bounded(command, &origin.args),
                Err(refused) => Queued::refused(origin.row, &origin.args, refused),
            },
            other => other,
        }
    }

    fn bounded(&mut self, command: Command, args: &[Bytes]) -> Queued {
        let sent: usize = args.iter().map(Bytes::len).sum();
        let more = hash_edit_size(&command).saturating_sub(sent);
        if self.bytes + more > self.bytes_max {
            return Queued::Ready(error("ERR the transaction imports too much (client-query-buffer-limit)"));
        }
        self.bytes += more;
        Queued::Op(Op::Command(command))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_command::request::import::FieldsetCall;
    use weir_command::{Request, parse};
    use weir_stream::Reply;

    #[test]
    fn imports_cannot_grow_a_transaction_beyond_the_query_buffer_limit() {
        let mut fieldsets = Fieldsets::default();
        let field = Bytes::from(vec![b'f'; 400]);
        assert_eq!(fieldsets.change(FieldsetCall::Prepare("f".into(), vec![field]), 1000), Reply::Ok);
        let mut imports = Imports::new(fieldsets, 0, 1000);
        let mut resolved = || {
            let args: Vec<Bytes> = ["HIMPORT", "SET", "k", "f", "v"].map(Bytes::from).into();
            let Ok((row, Request::Control(call))) = parse(&args) else { panic!("an import") };
            imports.resolve(Queued::Control(call), &Origin { row, args })
        };
        assert!(matches!(resolved(), Queued::Op(_)));
        assert!(matches!(resolved(), Queued::Op(_)));
        assert!(matches!(resolved(), Queued::Ready(Reply::Error(_))));
    }
}
