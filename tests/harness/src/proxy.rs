//! A TCP proxy that delays, holds, discards or interrupts traffic. It never reorders the bytes of a connection.
//!
//! [`serve`] and [`serve_gated`] model a network, which sees only the size of a chunk. [`serve_filtered`] is for faults
//! that depend on the content.

use crate::gate::{Gate, Gates};
use std::{io, net::SocketAddr};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep_until};
use tokio::{sync::mpsc, task::JoinSet};

/// How the proxy treats a chunk of up to 16 KiB.
#[derive(Debug, Clone, Copy)]
pub enum Action {
    /// Forward it at this time, rounded up to the timer's next millisecond.
    DeliverAt(Instant),
    /// Drop it and keep the connection open.
    Discard,
    /// Close the connection, and lose the chunks in flight.
    Close,
}

/// Reads the traffic of one connection, and may change or lose the replies. A chunk may end inside a message.
pub trait Filter: Clone + Send + 'static {
    /// Sees a chunk from the client before it is forwarded.
    fn request(&mut self, _chunk: &[u8]) {}

    /// Returns the bytes to forward in place of a chunk from the server, or `None` to close the connection.
    /// Both directions wait until it returns.
    fn reply(&mut self, chunk: Vec<u8>) -> impl Future<Output = Option<Vec<u8>>> + Send;
}

/// Forwards connections to `server`. Dropping the future closes them all.
///
/// For each connection, `rules` returns one function for the client's chunks and one for the server's. They receive a
/// chunk's length, or 0 at the end of the input. Each direction queues at most `chunks_max` chunks.
pub async fn serve<R: FnMut(usize) -> Action + Send + 'static>(
    listener: &TcpListener,
    server: SocketAddr,
    chunks_max: usize,
    rules: impl FnMut() -> [R; 2],
) {
    serve_gated(listener, server, chunks_max, &Gates::default(), (0, 1), rules).await;
}

/// As [`serve`], with the connections under the control of `gates`, to which they lead from the first of `nodes` to the
/// second.
pub async fn serve_gated<R: FnMut(usize) -> Action + Send + 'static>(
    listener: &TcpListener,
    server: SocketAddr,
    chunks_max: usize,
    gates: &Gates,
    nodes: (usize, usize),
    mut rules: impl FnMut() -> [R; 2],
) {
    let mut connections = JoinSet::new();
    while let Some(near) = accept(listener, &mut connections).await {
        let [there, back] = rules();
        let [there_gate, back_gate] = gates.connect(nodes.0, nodes.1);
        connections.spawn(async move {
            let far = connect(&near, server).await?;
            let ((near_in, near_out), (far_in, far_out)) = (near.into_split(), far.into_split());
            tokio::select! {
                closed = forward(near_in, far_out, chunks_max, &there_gate, there) => closed,
                closed = forward(far_in, near_out, chunks_max, &back_gate, back) => closed,
            }
        });
    }
}

/// Forwards connections to `server` without delay, each through its own clone of `filter`. Dropping the future closes
/// them all.
pub async fn serve_filtered(listener: TcpListener, server: SocketAddr, filter: impl Filter) {
    let mut connections = JoinSet::new();
    while let Some(near) = accept(&listener, &mut connections).await {
        connections.spawn(forward_filtered(near, server, filter.clone()));
    }
}

/// Waits for the next client, and removes the connections that have closed.
async fn accept(listener: &TcpListener, connections: &mut JoinSet<io::Result<()>>) -> Option<TcpStream> {
    let (near, _) = listener.accept().await.ok()?;
    while connections.try_join_next().is_some() {}
    Some(near)
}

async fn connect(near: &TcpStream, server: SocketAddr) -> io::Result<TcpStream> {
    let far = TcpStream::connect(server).await?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    Ok(far)
}

async fn forward_filtered(
    mut near: TcpStream,
    server: SocketAddr,
    mut filter: impl Filter,
) -> io::Result<()> {
    let mut far = connect(&near, server).await?;
    let (mut requests, mut replies) = (vec![0; 64 << 10], vec![0; 64 << 10]);
    loop {
        tokio::select! {
            read = near.read(&mut requests) => {
                let Ok(count @ 1..) = read else { return Ok(()) };
                filter.request(&requests[..count]);
                far.write_all(&requests[..count]).await?;
            }
            read = far.read(&mut replies) => {
                let Ok(count @ 1..) = read else { return Ok(()) };
                let Some(bytes) = filter.reply(replies[..count].to_vec()).await else { return Ok(()) };
                near.write_all(&bytes).await?;
            }
        }
    }
}

async fn forward(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    chunks_max: usize,
    gate: &Gate,
    mut rule: impl FnMut(usize) -> Action,
) -> io::Result<()> {
    let (queue, mut chunks) = mpsc::channel::<(Instant, Vec<u8>)>(chunks_max);
    let read = async move {
        let mut buffer = vec![0; 16 << 10];
        loop {
            let count = from.read(&mut buffer).await?;
            let due = match rule(count) {
                Action::Close => return Err(io::ErrorKind::ConnectionAborted.into()),
                _ if count == 0 => return io::Result::Ok(()),
                Action::Discard => continue,
                Action::DeliverAt(due) => due,
            };
            gate.arrive(count);
            queue.send((due, buffer[..count].to_vec())).await.map_err(io::Error::other)?;
        }
    };
    let write = async {
        while let Some((due, chunk)) = chunks.recv().await {
            sleep_until(due).await;
            let mut rest = chunk.as_slice();
            while !rest.is_empty() {
                let (part, later) = rest.split_at(gate.pass(rest.len()).await);
                to.write_all(part).await?;
                rest = later;
            }
        }
        gate.pass_end().await;
        Ok(())
    };
    tokio::try_join!(read, write).map(drop)
}
