//! Over real sockets: only there can a connection be closed without anybody having been woken.
#![expect(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "the other side runs beside the client's runtime"
)]

use crate::{Client, EntryId};
use bytes::BytesMut;
use parking_lot::Mutex;
use socket2::SockRef;
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread::spawn;
use std::time::Duration;
use weir_resp::Decoder;

#[tokio::test]
async fn a_write_after_its_connection_was_closed_goes_over_a_new_one() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let map = format!("*1|*3|:0|:16383|*2|$9|127.0.0.1|:{port}|").replace('|', "\r\n");
    let open = Arc::new(Mutex::new(Vec::new()));
    let accepted = open.clone();
    spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            // Its close returns once the other end has heard of it.
            SockRef::from(&stream).set_linger(Some(Duration::from_secs(10))).unwrap();
            let mut accepted = accepted.lock();
            let (ours, map) = (stream.try_clone().unwrap(), map.clone());
            accepted.push((ours, spawn(move || answer(stream, &map))));
        }
    });
    let client = Client::connect([format!("127.0.0.1:{port}")]).await.unwrap();
    for _ in 0..20 {
        assert_eq!(client.xadd("foo").field("k", "v").await, Ok(EntryId::new(1, 1)));
        for (stream, answers) in open.lock().drain(..) {
            stream.shutdown(Shutdown::Both).unwrap();
            answers.join().unwrap();
        }
    }
}

/// Replies like a node that owns all slots, until the connection closes.
fn answer(mut stream: TcpStream, map: &str) {
    let (mut decoder, mut input) = (Decoder::default(), BytesMut::new());
    let mut chunk = [0; 1024];
    while let Ok(read @ 1..) = stream.read(&mut chunk) {
        input.extend_from_slice(&chunk[..read]);
        while let Ok(Some(args)) = decoder.next(&mut input) {
            let reply = match args[0].as_ref() {
                b"HELLO" => "%0\r\n",
                b"CLUSTER" => map,
                _ => "$3\r\n1-1\r\n",
            };
            let _ = stream.write_all(reply.as_bytes());
        }
    }
}
