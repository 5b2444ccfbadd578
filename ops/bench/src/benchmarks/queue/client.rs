//! A pipelining connection to the leader of one stream. It reads entries without allocating for each of them.

use std::ops::Range;

use anyhow::{Context, Result, bail, ensure};
use bytes::BytesMut;
use weir_harness::connection::show;
use weir_resp::{Value, encode_command, value_end};

use crate::load::entries::{Entry, Generator};
use crate::load::{wire::Wire, wire::expect};
use crate::system::monitor::Monitor;

/// Commands or entries per round trip while loading.
pub(crate) const LOAD_BATCH: usize = 500;
pub(crate) const ENTRY: Entry = Entry::Json;

pub(crate) struct Client {
    pub(crate) key: String,
    pub(crate) wire: Wire,
    /// The payload that [`Client::load`] appends.
    pub(crate) entry: Entry,
    output: Vec<u8>,
}

/// The entries in one reply of XREADGROUP.
#[derive(Default)]
pub(crate) struct Batch {
    reply: BytesMut,
    /// The ID and the first value of each entry, as positions in `reply`.
    entries: Vec<(Range<usize>, Range<usize>)>,
}

impl Batch {
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = &[u8]> {
        self.entries.iter().map(|(id, _)| &self.reply[id.clone()])
    }

    /// The number that [`Client::load`] gave to each entry, if any.
    pub(crate) fn numbers(&self) -> impl Iterator<Item = Option<usize>> {
        self.entries.iter().map(|(_, value)| number(&self.reply[value.clone()]))
    }
}

impl Client {
    pub(crate) async fn open(address: &str, key: &str) -> Result<Client> {
        Ok(Client { key: key.to_owned(), wire: Wire::open(address).await?, entry: ENTRY, output: Vec::new() })
    }

    /// Runs a command whose words are separated by spaces.
    pub(crate) async fn call(&mut self, command: &str) -> Result<Value> {
        expect(self.try_call(command).await?).with_context(|| command.to_owned())
    }

    /// As [`Client::call`], but an error reply is returned as a value.
    pub(crate) async fn try_call(&mut self, command: &str) -> Result<Value> {
        self.queue(command, []);
        self.flush().await?;
        self.wire.receive().await.with_context(|| command.to_owned())
    }

    /// A number in INFO memory.
    pub(crate) async fn memory(&mut self, name: &str) -> Result<f64> {
        self.info("memory", name).await
    }

    /// A number in a section of INFO.
    pub(crate) async fn info(&mut self, section: &str, name: &str) -> Result<f64> {
        let info = show(&self.call(&format!("INFO {section}")).await?);
        let value = info.lines().find_map(|line| line.trim().strip_prefix(name)?.strip_prefix(':'));
        Ok(value.with_context(|| format!("INFO has no {name}"))?.parse()?)
    }

    /// Queues the words of `command`, followed by `arguments`.
    pub(crate) fn queue<'a>(&mut self, command: &'a str, arguments: impl IntoIterator<Item = &'a [u8]>) {
        let words: Vec<&[u8]> = command.split(' ').map(str::as_bytes).chain(arguments).collect();
        encode_command(words, &mut self.output);
    }

    pub(crate) async fn flush(&mut self) -> Result<()> {
        self.wire.send(&self.output).await?;
        self.output.clear();
        Ok(())
    }

    /// Fails on an error reply.
    pub(crate) async fn receive(&mut self) -> Result<Value> {
        expect(self.wire.receive().await?)
    }

    /// Sends `count` commands that end with the fields of a new entry. `command` returns the words before the fields,
    /// and the number to store in the entry if its lateness is measured.
    pub(crate) async fn load(
        &mut self,
        count: usize,
        monitor: &Monitor,
        command: impl Fn(usize) -> (String, Option<usize>),
    ) -> Result<()> {
        let (mut generator, mut payload) = (Generator::new(self.entry), Vec::new());
        for first in (0..count).step_by(LOAD_BATCH) {
            let batch = first..count.min(first + LOAD_BATCH);
            for index in batch.clone() {
                payload.clear();
                generator.write(&mut payload);
                let command = match command(index) {
                    (command, Some(number)) => format!("{command} n {number}"),
                    (command, None) => command,
                };
                self.queue(&command, [b"f", &payload[..]]);
            }
            self.flush().await?;
            for index in batch.clone() {
                self.receive().await.with_context(|| command(index).0)?;
            }
            monitor.count(batch.len() as u64);
        }
        Ok(())
    }

    /// Sends `ack` for the entries of `batch` together with `read`, and replaces them with the entries read.
    pub(crate) async fn exchange(&mut self, ack: &str, read: Option<&str>, batch: &mut Batch) -> Result<()> {
        if !batch.is_empty() {
            self.queue(ack, batch.ids());
        }
        if let Some(read) = read {
            self.queue(read, []);
        }
        self.flush().await?;
        if !batch.is_empty() {
            let reply = self.receive().await.with_context(|| ack.to_owned())?;
            ensure!(
                reply == Value::Int(batch.len() as i64),
                "{ack} of {} IDs replied {}",
                batch.len(),
                show(&reply)
            );
        }
        *batch = Batch { reply: BytesMut::new(), entries: std::mem::take(&mut batch.entries) };
        batch.entries.clear();
        match read {
            Some(read) => self.receive_batch(batch).await.with_context(|| read.to_owned()),
            None => Ok(()),
        }
    }

    async fn receive_batch(&mut self, batch: &mut Batch) -> Result<()> {
        loop {
            if let Some(end) = scan(&self.wire.input, &mut batch.entries) {
                batch.reply = self.wire.input.split_to(end);
                return Ok(());
            }
            if value_end(&self.wire.input)?.is_some() {
                bail!("unexpected reply {}", show(&self.receive().await?));
            }
            self.wire.fill().await?;
        }
    }

    /// Fails unless the command replies with this integer, or with an array that starts with it.
    pub(crate) async fn check(&mut self, command: &str, expected: usize) -> Result<()> {
        let reply = self.call(command).await?;
        let found = if let Value::Array(items) = &reply { items.first() } else { Some(&reply) };
        ensure!(
            found == Some(&Value::Int(expected as i64)),
            "{command} replied {}, not {expected}",
            show(&reply)
        );
        Ok(())
    }

    /// Fails unless XINFO POLICY shows these counters.
    pub(crate) async fn check_policy(&mut self, group: &str, counters: &[(&str, usize)]) -> Result<()> {
        let reply = self.call(&format!("XINFO POLICY {} {group}", self.key)).await?;
        let Value::Array(items) = &reply else { bail!("the group of {} has no policy", self.key) };
        for (name, count) in counters {
            let pair = [Value::Bulk(name.to_string().into()), Value::Int(*count as i64)];
            ensure!(items.chunks(2).any(|found| found == pair), "{name} is not {count} in {}", show(&reply));
        }
        Ok(())
    }
}

/// Finds the entries in a RESP2 reply of XREADGROUP for one stream, and returns the reply's length. Returns `None`
/// if the reply is incomplete or has another shape.
fn scan(input: &[u8], entries: &mut Vec<(Range<usize>, Range<usize>)>) -> Option<usize> {
    const NIL: &[u8] = b"*-1\r\n";
    entries.clear();
    if input.starts_with(NIL) {
        return Some(NIL.len());
    }
    let mut cursor = Cursor { input, position: 0 };
    cursor.header(b'*').filter(|streams| *streams == 1)?;
    cursor.header(b'*')?;
    cursor.bulk()?;
    for _ in 0..cursor.header(b'*')? {
        cursor.header(b'*')?;
        let (id, words) = (cursor.bulk()?, cursor.header(b'*')?);
        cursor.bulk()?;
        entries.push((id, cursor.bulk()?));
        for _ in 2..words {
            cursor.bulk()?;
        }
    }
    Some(cursor.position)
}

struct Cursor<'a> {
    input: &'a [u8],
    position: usize,
}

impl Cursor<'_> {
    fn header(&mut self, kind: u8) -> Option<usize> {
        let rest = self.input.get(self.position..)?.strip_prefix(&[kind])?;
        let end = rest.iter().position(|byte| *byte == b'\n')?;
        self.position += end + 2;
        number(rest[..end].strip_suffix(b"\r")?)
    }

    fn bulk(&mut self) -> Option<Range<usize>> {
        let length = self.header(b'$')?;
        let range = self.position..self.position.checked_add(length)?;
        self.position = range.end.checked_add(2).filter(|end| *end <= self.input.len())?;
        Some(range)
    }
}

fn number(digits: &[u8]) -> Option<usize> {
    digits.iter().try_fold(0usize, |number, byte| {
        number.checked_mul(10)?.checked_add(char::from(*byte).to_digit(10)? as usize)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scan_finds_ids_and_numbers_only_in_a_complete_reply() {
        let reply = b"*1\r\n*2\r\n$1\r\nk\r\n*2\r\n\
            *2\r\n$3\r\n1-0\r\n*4\r\n$1\r\nn\r\n$2\r\n17\r\n$1\r\nf\r\n$2\r\n\r\n\r\n\
            *2\r\n$3\r\n1-1\r\n*2\r\n$1\r\nf\r\n$2\r\n{}\r\n";
        let mut batch = Batch { reply: reply[..].into(), entries: Vec::new() };
        assert!((0..reply.len()).all(|end| scan(&reply[..end], &mut batch.entries).is_none()));
        assert_eq!(scan(&[&reply[..], b":1\r\n"].concat(), &mut batch.entries), Some(reply.len()));
        assert_eq!(batch.ids().collect::<Vec<_>>(), [b"1-0", b"1-1"]);
        assert_eq!(batch.numbers().collect::<Vec<_>>(), [Some(17), None]);
        assert_eq!(scan(b"-NOGROUP no\r\n", &mut batch.entries), None);
        assert_eq!((scan(b"*-1\r\n", &mut batch.entries), batch.len()), (Some(5), 0));
    }
}
