//! Keyspace notifications. Only the node that proposed a write publishes its events, so each is delivered at most once.

use super::Publisher;
use bytes::Bytes;
use std::sync::Arc;
use weir_command::request::pubsub::{Message, Scope};
use weir_config::events::Chosen;
use weir_shard::EventSink;
use weir_stream::Event;

impl EventSink for Publisher {
    fn notify(self: Arc<Self>, event: &Event) {
        let chosen = Chosen(self.settings.notify_keyspace_events.get() as u32);
        if !chosen.includes(event.class) {
            return;
        }
        let name = Bytes::from_static(event.name.as_bytes());
        // A copy: the key is a slice of a whole log record, which must not be kept alive.
        let key = Bytes::copy_from_slice(&event.key);
        let publish = |kind: &str, about: &Bytes, payload: Bytes| {
            let channel = [format!("__{kind}@{}__:", event.database).as_bytes(), about].concat().into();
            self.publish(&Message { scope: Scope::Keyspace, channel, payload });
        };
        if chosen.by_key() {
            publish("keyspace", &key, name.clone());
        }
        if chosen.by_event() {
            publish("keyevent", &name, key);
        }
    }
}
