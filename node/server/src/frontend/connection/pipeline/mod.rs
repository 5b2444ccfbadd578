//! The commands that have started and await their replies, which are sent in command order.
//!
//! `class` and `mixed` decide which commands may overlap. `in_flight` polls one command until it has its reply.

pub(super) mod class;
pub(super) mod deferred;
pub(super) mod in_flight;
pub(super) mod mixed;

use super::{Connection, OUTPUT_PAUSE_BYTES};
use class::Class;
use in_flight::{About, Finish, InFlight, Stage};
use weir_env::time::Instant;
use weir_stream::Reply;

impl Connection {
    /// Queues a reply that is already known, after the commands in flight.
    pub(super) fn answer(&mut self, name: &'static str, reply: Reply) {
        // A pipeline must not pile up large replies before the first one is encoded.
        let large = reply.size().memory_bytes() > OUTPUT_PAUSE_BYTES;
        self.push(name, Stage::Ready(reply), if large { Class::Alone } else { Class::Here }, false, None);
    }

    /// Adds a started command to the pipeline. If it `waits`, the client counts as blocked.
    pub(super) fn push(
        &mut self,
        name: &'static str,
        stage: Stage,
        class: Class,
        waits: bool,
        finish: Option<Finish>,
    ) {
        if class != Class::Here {
            self.class = class;
            self.memory.expire();
        }
        let metrics = self.session.metrics(&self.node.metrics, name);
        let silent = self.session.takes_silence();
        if waits {
            self.node.metrics.clients_blocked.inc();
        }
        let about = About {
            metrics,
            started: Instant::now(),
            silent,
            waits,
            finish,
            watched: Vec::new(),
            tracked: None,
            origin: None,
            revoked: None,
            args: Vec::new(),
            row: None,
            rejected: false,
            is_unshown: false,
        };
        self.in_flight.push_back(InFlight { stage, about });
    }
}
