//! HIMPORT between MULTI and EXEC. What is prepared there holds for the imports behind it, and for the connection once the
//! transaction is done, if it is.

use crate::session::{Origin, Queued};
use bytes::Bytes;
use weir_command::request::import::Fieldsets;
use weir_command::{Control, error};
use weir_stream::{Command, Op};

/// What is prepared at one point of a transaction.
pub(crate) struct Imports {
    fieldsets: Fieldsets,
    /// The transaction changes what is prepared.
    pub(crate) prepares: bool,
    /// Of all commands. An import is larger than what was sent: it gets the names of its fields.
    pub(crate) bytes: usize,
    bytes_max: usize,
}

impl Imports {
    /// `fieldsets`: the connection's. `bytes`: what was queued; `bytes_max`: what may become of it.
    pub(crate) fn new(fieldsets: Fieldsets, bytes: usize, bytes_max: usize) -> Self {
        Imports { fieldsets, prepares: false, bytes, bytes_max }
    }

    /// What a queued command comes to, now that all before it are known.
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
        let more = size(&command).saturating_sub(sent);
        if self.bytes + more > self.bytes_max {
            return Queued::Ready(error("ERR the transaction imports too much (client-query-buffer-limit)"));
        }
        self.bytes += more;
        Queued::Op(Op::Command(command))
    }
}

/// Bytes of a hash's change; 0 of anything else.
pub(crate) fn size(command: &Command) -> usize {
    match command {
        Command::EditHash { edit, .. } => edit.weight(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_command::request::import::FieldsetCall;
    use weir_command::{Request, parse};
    use weir_stream::Reply;

    #[test]
    fn a_transaction_imports_no_more_than_it_could_have_sent() {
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
