//! MONITOR, which shows every command to the clients that have asked for it.

use crate::client::Client;
use crate::client::inbox::Delivery;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use weir_env::time::{Duration, Instant};
use weir_raft::NodeId;
use weir_stream::Database;

/// The most bytes of arguments that one line shows.
const LINE_BYTES_MAX: usize = 64 * 1024;

/// A node stops collecting for a monitor on another node that has not asked for this long.
const REMOTE_LEASE: Duration = Duration::from_secs(5);
/// A monitor on another node takes about this many bytes of lines at a time.
const PAGE_BYTES: usize = 8 << 20;

/// The clients that have sent MONITOR. Lines are queued in their inboxes, and a client that reads too slowly is
/// disconnected.
#[derive(Debug, Default)]
pub struct Monitors {
    count: AtomicUsize,
    clients: Mutex<BTreeMap<u64, Arc<Client>>>,
    remote_count: AtomicUsize,
    /// By node and client number.
    remote: Mutex<BTreeMap<(NodeId, u64), Remote>>,
}

/// The lines for a monitor on the plain port of another node.
#[derive(Debug)]
struct Remote {
    lines: Vec<Bytes>,
    bytes: usize,
    has_overflowed: bool,
    expires: Instant,
}

impl Monitors {
    /// Whether any client, on this node or another, monitors this node.
    pub fn any(&self) -> bool {
        self.count.load(Relaxed) + self.remote_count.load(Relaxed) > 0
    }

    /// Whether the local client with this ID is a monitor.
    pub(crate) fn has(&self, id: u64) -> bool {
        self.clients.lock().contains_key(&id)
    }

    /// Returns the oldest lines that were collected for a client of another node, and renews its lease. Returns `None`
    /// if the client has fallen so far behind that lines are missing.
    pub(crate) fn take_for(&self, node: NodeId, client: u64) -> Option<Vec<Bytes>> {
        let mut remote = self.remote.lock();
        let (mut lines, mut bytes, has_overflowed): (Vec<Bytes>, usize, bool) = remote
            .remove(&(node, client))
            .map(|old| (old.lines, old.bytes, old.has_overflowed))
            .unwrap_or_default();
        let (left_bytes, mut count) = (bytes.saturating_sub(PAGE_BYTES), 0);
        while bytes > left_bytes {
            bytes -= lines[count].len();
            count += 1;
        }
        let expires = Instant::now() + REMOTE_LEASE;
        remote.insert(
            (node, client),
            Remote { lines: lines.split_off(count), bytes, has_overflowed: false, expires },
        );
        self.remote_count.store(remote.len(), Relaxed);
        (!has_overflowed).then_some(lines)
    }

    /// Shows all calls to `client` from now on.
    pub fn add(&self, client: Arc<Client>) {
        let mut clients = self.clients.lock();
        clients.insert(client.id, client);
        self.count.store(clients.len(), Relaxed);
    }

    /// Stops showing commands to the client with this ID.
    pub fn remove(&self, id: u64) {
        let mut clients = self.clients.lock();
        clients.remove(&id);
        self.count.store(clients.len(), Relaxed);
    }

    /// Sends a line to all monitors. `max` is the most bytes that may be queued for each.
    pub fn show(&self, line: &Bytes, max: usize) {
        self.show_all(std::slice::from_ref(line), max);
    }

    /// As [`Monitors::show`]. No line of another connection comes between `lines`.
    pub(crate) fn show_all(&self, lines: &[Bytes], max: usize) {
        for client in self.clients.lock().values() {
            for line in lines {
                client.deliver(Delivery::Line(line.clone()), max);
            }
        }
        let (mut remote, now) = (self.remote.lock(), Instant::now());
        remote.retain(|_, remote| remote.expires > now);
        self.remote_count.store(remote.len(), Relaxed);
        for remote in remote.values_mut() {
            for line in lines {
                remote.has_overflowed |= remote.bytes >= max.max(PAGE_BYTES);
                if !remote.has_overflowed {
                    remote.bytes += line.len();
                    remote.lines.push(line.clone());
                }
            }
        }
    }
}

/// Formats a command as a line of MONITOR: the time, the client's address, and the quoted arguments.
pub fn line(wall_us: u64, addr: &str, args: &[Bytes]) -> Bytes {
    line_in(Database::ZERO, wall_us, addr, args)
}

/// As [`line()`], for a call in `database`.
pub fn line_in(database: Database, wall_us: u64, addr: &str, args: &[Bytes]) -> Bytes {
    let mut line =
        format!("{}.{:06} [{database} {addr}]", wall_us / 1_000_000, wall_us % 1_000_000).into_bytes();
    for arg in args {
        line.push(b' ');
        if line.len() > LINE_BYTES_MAX {
            line.extend_from_slice(b"...");
            break;
        }
        quote(&arg[..arg.len().min(LINE_BYTES_MAX)], &mut line);
    }
    line.into()
}

fn quote(arg: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    for byte in arg {
        match byte {
            b'\\' | b'"' => out.extend_from_slice(&[b'\\', *byte]),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            b'\t' => out.extend_from_slice(b"\\t"),
            0x07 => out.extend_from_slice(b"\\a"),
            0x08 => out.extend_from_slice(b"\\b"),
            b' '..=b'~' => out.push(*byte),
            _ => out.extend_from_slice(format!("\\x{byte:02x}").as_bytes()),
        }
    }
    out.push(b'"');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_monitor_on_another_node_gets_every_line_or_learns_of_the_gap() {
        let (monitors, lines) = (Monitors::default(), vec![Bytes::from(vec![b'x'; 1 << 20]); 20]);
        let take = || monitors.take_for(2, 7).map(|lines| lines.len());
        assert_eq!(take(), Some(0));
        monitors.show_all(&lines, 32 << 20);
        assert_eq!([take(), take(), take(), take()], [8, 8, 4, 0].map(Some));
        monitors.show_all(&lines, 16 << 20);
        assert_eq!(take(), None);
    }

    #[test]
    fn a_line_quotes_its_arguments() {
        let args = [Bytes::from_static(b"SET"), Bytes::from_static(b"a\"\n\x00\xffb")];
        assert_eq!(line(5_000_012, "h:1", &args), &b"5.000012 [0 h:1] \"SET\" \"a\\\"\\n\\x00\\xffb\""[..]);
    }
}
