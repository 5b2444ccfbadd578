//! How entries are delivered to the blocked readers of a consumer group.

use crate::connection::Server;
use bytes::Bytes;
use weir_shard::{Answer, Park};
use weir_stream::{AddId, Command, GroupReadId, Reply, Xadd, Xreadgroup, key_slot};

#[tokio::test]
async fn an_entry_is_delivered_by_the_log_entry_that_adds_it() {
    let server = Server::start().await;
    let key = Bytes::from_static(b"k");
    assert_eq!(server.connect().await.ask("XGROUP CREATE k g $ MKSTREAM").await, "OK");
    let shard = server.shard_of(key_slot(&key));

    let read = Command::Xreadgroup(Xreadgroup {
        group: Bytes::from_static(b"g"),
        consumer: Bytes::from_static(b"c"),
        count: None,
        noack: false,
        keys: vec![(key.clone(), GroupReadId::New)],
        woken: false,
    });
    let delivery = shard.write(read, Some(Park { deadline: None, client: 0 }), None);
    server.parked(1).await;
    let fields = vec![Bytes::from_static(b"f"), Bytes::from_static(b"v")];
    let add = Xadd { key, no_mkstream: false, trim: None, id: AddId::Auto, fields };
    let addition = shard.write(Command::Xadd(add), None, None);

    let Answer::Reply { index: added, .. } = addition.await else { panic!("not added") };
    let Answer::Reply { index: delivered, reply: Reply::Streams(_) } = delivery.await else {
        panic!("not delivered")
    };
    assert_eq!(delivered, added, "index in the log");
}
