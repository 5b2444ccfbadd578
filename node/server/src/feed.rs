//! A bounded list of recent changes, which peers follow by long polling.
//!
//! The feed records changes only while a peer polls it. A peer that has missed a change learns of the gap, and must
//! start over.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::watch;
use weir_env::time::{Duration, Instant, timeout};

const BYTES_MAX: usize = 4 << 20;
/// The memory of an item, apart from its names.
const ITEM_BYTES: usize = 96;
/// Recording stops this long after the start of the last poll.
const LEASE: Duration = Duration::from_secs(30);

/// A follower's position. The default is valid in no feed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Cursor {
    run: u64,
    next: u64,
}

#[derive(Debug)]
pub(crate) struct Feed<T> {
    /// Identifies this start of the node, so that a cursor from before a restart is invalid.
    run: u64,
    recording: AtomicBool,
    recent: Mutex<Recent<T>>,
    grown: watch::Sender<()>,
}

#[derive(Debug)]
struct Recent<T> {
    /// The position of the first item.
    first: u64,
    items: VecDeque<(T, usize)>,
    bytes: usize,
    polled: Option<Instant>,
}

impl<T> Default for Feed<T> {
    fn default() -> Self {
        let recent = Mutex::new(Recent { first: 1, items: VecDeque::new(), bytes: 0, polled: None });
        Feed { run: 0, recording: false.into(), recent, grown: watch::Sender::new(()) }
    }
}

impl<T: Clone> Feed<T> {
    pub(crate) fn new(run: u64) -> Self {
        Feed { run, ..Feed::default() }
    }

    pub(crate) fn is_recording(&self) -> bool {
        self.recording.load(Ordering::SeqCst)
    }

    /// Records an item, if a peer is polling. `bytes` is the total length of the names in the item.
    pub(crate) fn push(&self, bytes: usize, item: impl FnOnce() -> T) {
        if !self.is_recording() {
            return;
        }
        let mut recent = self.recent.lock();
        recent.items.push_back((item(), bytes + ITEM_BYTES));
        recent.bytes += bytes + ITEM_BYTES;
        let is_followed = recent.polled.is_some_and(|polled| polled.elapsed() < LEASE);
        // Dropping the new item too invalidates every cursor.
        while (recent.bytes > BYTES_MAX || !is_followed)
            && let Some((_, bytes)) = recent.items.pop_front()
        {
            recent.first += 1;
            recent.bytes -= bytes;
        }
        self.recording.store(is_followed, Ordering::SeqCst);
        drop(recent);
        self.grown.send_replace(());
    }

    /// Returns the next cursor, and the items since `cursor`, or `None` if some were missed. Waits up to `wait` for the
    /// first item.
    pub(crate) async fn poll(&self, cursor: Cursor, wait: Duration) -> (Cursor, Option<Vec<T>>) {
        let mut grown = self.grown.subscribe();
        match self.since(cursor) {
            (next, _) if next == cursor => {
                let _ = timeout!(wait, grown.changed()).await;
                self.since(cursor)
            }
            news => news,
        }
    }

    fn since(&self, cursor: Cursor) -> (Cursor, Option<Vec<T>>) {
        let mut recent = self.recent.lock();
        recent.polled = Some(Instant::now());
        self.recording.store(true, Ordering::SeqCst);
        let next = recent.first + recent.items.len() as u64;
        let is_valid = cursor.run == self.run && (recent.first..=next).contains(&cursor.next);
        let items = is_valid.then(|| recent.items.range((cursor.next - recent.first) as usize..));
        (Cursor { run: self.run, next }, items.map(|items| items.map(|(item, _)| item.clone()).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_gets_every_item_or_learns_of_the_gap() {
        let feed = Feed::new(7);
        let (start, items) = feed.since(Cursor::default());
        assert_eq!(items, None);
        feed.push(BYTES_MAX / 2, || 1);
        let (second, items) = feed.since(start);
        assert_eq!(items, Some(vec![1]));
        feed.push(BYTES_MAX / 2, || 2);
        assert_eq!(feed.since(start).1, None);
        assert_eq!(feed.since(Cursor { run: 8, ..second }).1, None);
        let (third, items) = feed.since(second);
        assert_eq!(items, Some(vec![2]));

        feed.recent.lock().polled = None;
        feed.push(0, || 3);
        assert!(!feed.is_recording());
        assert_eq!(feed.since(third).1, None);
    }
}
