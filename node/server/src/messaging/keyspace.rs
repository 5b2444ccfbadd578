//! Keyspace notifications. Only the node that proposed a write publishes its events, so each is delivered at most once.

use super::Publisher;
use super::hub::Hub;
use crate::client::Client;
use crate::client::inbox::Delivery;
use bytes::Bytes;
use std::sync::Arc;
use weir_command::request::pubsub::{Message, Scope};
use weir_config::events::Chosen;
use weir_shard::EventSink;
use weir_stream::{Database, Event, glob};

impl EventSink for Publisher {
    fn notify(self: Arc<Self>, event: &Event) {
        let chosen = Chosen(self.settings.notify_keyspace_events.get() as u32);
        if !chosen.includes(event.class) {
            return;
        }
        let name = Bytes::from_static(event.name.as_bytes());
        // The key is copied, because it is a slice of a whole log record, which the message must not keep alive.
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

/// Delivers a notification while `plain-database` is `zero`. The clients that follow the setting get the events of that
/// database under the number 0, and none of the real database 0.
pub(super) fn deliver_renumbered(
    hub: &Hub,
    zero: Database,
    message: &Message,
    give: impl Fn(&Client, Delivery),
) -> usize {
    // Both kinds of channel have a prefix of this length.
    let (prefix, rest) = message.channel.split_at_checked("__keyspace@".len()).unwrap_or_default();
    let renumbered = rest
        .strip_prefix(format!("{zero}__").as_bytes())
        .map(|subject| Message { channel: [prefix, b"0__", subject].concat().into(), ..message.clone() });
    if let Some(renumbered) = &renumbered {
        hub.deliver(renumbered, |client, delivery| {
            if client.zero() == zero {
                give(client, delivery);
            }
        });
    }
    hub.deliver(message, |client, delivery| {
        let is_hidden = match (&delivery, &renumbered) {
            // A pattern that matches the channel under both database numbers has already received the event.
            (Delivery::Message { pattern: Some(pattern), .. }, Some(other)) => {
                glob::fits_key(pattern, &other.channel)
            }
            _ => rest.starts_with(b"0__"),
        };
        if !is_hidden || client.zero() != zero {
            give(client, delivery);
        }
    })
}
