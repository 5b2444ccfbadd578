//! The interface from scripts to their node.

use std::sync::Arc;
use weir_command::request::pubsub::Message;
use weir_env::Clock;
use weir_stream::Database;

/// What scripts need from their node.
pub trait Services: Send + Sync {
    /// The clock that limits a script's running time.
    fn clock(&self) -> Arc<dyn Clock>;
    /// Delivers a message that a script published.
    fn publish_message(self: Arc<Self>, message: &Message);
    /// The known subscribers that a message would reach now, on this node or on all.
    fn subscribers(&self, _message: &Message, _on_all_nodes: bool) -> usize {
        0
    }
    /// `plain-database`.
    fn database_zero(&self) -> Database {
        Database::ZERO
    }
}
