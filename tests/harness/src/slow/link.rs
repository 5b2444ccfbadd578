//! A TCP proxy with a delay, and a bandwidth that all connections between two nodes share.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

/// A connection has at most this many pieces of 16 KiB in the link's queue, where they delay other connections.
const QUEUED_PIECES_MAX: usize = 64;

/// One direction of a link.
#[derive(Debug, Clone, Copy, Default)]
pub struct Quality {
    /// One-way delay.
    pub delay: Duration,
    /// `None` is unlimited.
    pub bytes_per_second: Option<u32>,
    /// Nothing arrives.
    pub cut: bool,
}

/// The quality, and when the queued bytes will have left.
#[derive(Debug, Default)]
pub(super) struct Link(Mutex<(Quality, Option<Instant>)>);

impl Link {
    pub(super) fn set(&self, quality: Quality) {
        self.0.lock().expect("no panic under this lock").0 = quality;
    }

    /// When `bytes` sent now arrive, if they do.
    fn arrival(&self, bytes: usize) -> Option<Instant> {
        let (quality, free_at) = &mut *self.0.lock().expect("no panic under this lock");
        let takes = quality.bytes_per_second.map(|rate| Duration::from_secs(bytes as u64) / rate);
        let sent = (*free_at).max(Some(Instant::now()))? + takes.unwrap_or_default();
        *free_at = Some(sent);
        (!quality.cut).then_some(sent + quality.delay)
    }
}

pub(super) async fn proxy(listener: TcpListener, port: u16, there: Arc<Link>, back: Arc<Link>) {
    while let Ok((near, _)) = listener.accept().await {
        let (there, back) = (there.clone(), back.clone());
        tokio::spawn(async move {
            let far = TcpStream::connect(("127.0.0.1", port)).await?;
            near.set_nodelay(true)?;
            far.set_nodelay(true)?;
            let ((near_in, near_out), (far_in, far_out)) = (near.into_split(), far.into_split());
            tokio::select! {
                ended = carry(near_in, far_out, &there) => ended,
                ended = carry(far_in, near_out, &back) => ended,
            }
        });
    }
}

async fn carry(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, link: &Link) -> io::Result<()> {
    let (queue, mut pieces) = mpsc::channel(QUEUED_PIECES_MAX);
    let read = async move {
        let mut buffer = vec![0; 16 << 10];
        while let count @ 1.. = from.read(&mut buffer).await? {
            if let Some(due) = link.arrival(count) {
                queue.send((due, buffer[..count].to_vec())).await.map_err(io::Error::other)?;
            }
        }
        io::Result::Ok(())
    };
    let write = async {
        while let Some((due, piece)) = pieces.recv().await {
            sleep_until(due).await;
            to.write_all(&piece).await?;
        }
        Ok(())
    };
    tokio::try_join!(read, write).map(drop)
}
