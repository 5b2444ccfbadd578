//! A TCP proxy with a delay, and a bandwidth that all connections between two nodes share.

use crate::gate::Gates;
use crate::proxy::{Action, serve_gated};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::{net::TcpListener, time::Instant};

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

pub(super) async fn proxy(
    listener: TcpListener,
    port: u16,
    [there, back]: [Arc<Link>; 2],
    gates: Gates,
    nodes: (usize, usize),
) {
    let rule = |link: Arc<Link>| move |bytes| link.arrival(bytes).map_or(Action::Discard, Action::DeliverAt);
    let rules = || [rule(there.clone()), rule(back.clone())];
    serve_gated(&listener, ([127, 0, 0, 1], port).into(), QUEUED_PIECES_MAX, &gates, nodes, rules).await;
}
