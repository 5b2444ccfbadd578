//! SLOWLOG. The duration of a command is the time that its client waited for the reply, including replication through
//! the log.

use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::VecDeque;
use weir_stream::Reply;

/// The most arguments that an entry shows.
const ARGS_MAX: usize = 32;
/// The most bytes that an entry shows of each argument.
const ARG_BYTES_MAX: usize = 128;

/// The most recent slow commands, newest first. `slowlog-max-len` bounds their number.
#[derive(Debug, Default)]
pub struct SlowLog(Mutex<Log>);

#[derive(Debug, Default)]
struct Log {
    entries: VecDeque<Entry>,
    next_id: i64,
    /// The number of slow commands since CONFIG RESETSTAT.
    calls: u64,
    us_sum: u64,
    us_max: u64,
}

/// One slow call.
#[derive(Debug, Clone)]
pub struct Slow {
    /// When the command ran, in Unix seconds.
    pub at_s: u64,
    /// How long the command took, in microseconds.
    pub us: u64,
    /// The command's arguments, with passwords redacted.
    pub args: Vec<Bytes>,
    /// The client's address.
    pub addr: String,
    /// The name that the client set with CLIENT SETNAME.
    pub name: Bytes,
}

#[derive(Debug)]
struct Entry {
    id: i64,
    slow: Slow,
    args: usize,
}

impl SlowLog {
    /// Adds an entry, and drops the oldest ones if there are more than `max`.
    pub fn note(&self, mut slow: Slow, max: usize) {
        let args = slow.args.len();
        slow.args = shortened(&slow.args);
        let mut log = self.0.lock();
        log.calls += 1;
        log.us_sum += slow.us;
        log.us_max = log.us_max.max(slow.us);
        let id = log.next_id;
        log.next_id += 1;
        log.entries.push_front(Entry { id, slow, args });
        log.entries.truncate(max);
    }

    /// Returns the newest `count` entries, as the reply to SLOWLOG GET.
    pub fn show(&self, count: usize) -> Reply {
        let text = |text: &str| Reply::Bulk(Bytes::copy_from_slice(text.as_bytes()));
        let entry = |entry: &Entry| {
            let slow = &entry.slow;
            Reply::Array(vec![
                Reply::Int(entry.id),
                Reply::Int(slow.at_s as i64),
                Reply::Int(slow.us as i64),
                Reply::Array(slow.args.iter().cloned().map(Reply::Bulk).collect()),
                text(&slow.addr),
                Reply::Bulk(slow.name.clone()),
                Reply::Int(entry.args as i64),
            ])
        };
        Reply::Array(self.0.lock().entries.iter().take(count).map(entry).collect())
    }

    /// The number of entries.
    pub fn len(&self) -> usize {
        self.0.lock().entries.len()
    }

    /// Whether the log has no entries.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Removes all entries.
    pub fn reset(&self) {
        self.0.lock().entries.clear();
    }

    /// The number of slow commands, their total duration and the longest duration. Durations are in microseconds.
    pub fn totals(&self) -> (u64, u64, u64) {
        let log = self.0.lock();
        (log.calls, log.us_sum, log.us_max)
    }

    /// Resets the values of [`SlowLog::totals`].
    pub fn reset_totals(&self) {
        let mut log = self.0.lock();
        (log.calls, log.us_sum, log.us_max) = (0, 0, 0);
    }
}

/// Truncates the arguments to what an entry keeps. They are copied, so that the entry does not keep the input buffer
/// alive.
fn shortened(args: &[Bytes]) -> Vec<Bytes> {
    let shown = if args.len() > ARGS_MAX { ARGS_MAX - 1 } else { args.len() };
    let mut kept: Vec<Bytes> = args[..shown]
        .iter()
        .map(|arg| match arg.len().checked_sub(ARG_BYTES_MAX) {
            None | Some(0) => Bytes::copy_from_slice(arg),
            Some(more) => {
                let mut text = arg[..ARG_BYTES_MAX].to_vec();
                text.extend_from_slice(format!("... ({more} more bytes)").as_bytes());
                Bytes::from(text)
            }
        })
        .collect();
    if args.len() > shown {
        kept.push(Bytes::from(format!("... ({} more arguments)", args.len() - shown)));
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_are_kept_and_long_arguments_are_cut() {
        let log = SlowLog::default();
        for n in 0..3 {
            let args = vec![Bytes::from(vec![b'x'; 130]); 30 + n];
            let slow = Slow { at_s: 7, us: n as u64, args, addr: "a".into(), name: Bytes::new() };
            log.note(slow, 2);
        }
        let Reply::Array(entries) = log.show(9) else { panic!() };
        assert_eq!(entries.len(), 2);
        let Reply::Array(newest) = &entries[0] else { panic!() };
        assert_eq!((&newest[0], &newest[6]), (&Reply::Int(2), &Reply::Int(32)));
        let cut = [&[b'x'; 128][..], b"... (2 more bytes)"].concat();
        let Reply::Array(args) = &newest[3] else { panic!() };
        assert_eq!(args[0], Reply::Bulk(cut.into()));
        let many = shortened(&vec![Bytes::from_static(b"y"); 40]);
        assert_eq!((many.len(), &many[31][..]), (32, &b"... (9 more arguments)"[..]));
        assert_eq!(log.totals(), (3, 3, 2));
    }
}
