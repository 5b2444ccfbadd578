//! How a server is spoken to.

use anyhow::{Context, Result, bail};
use bytes::{Buf, BytesMut};
use weir_resp::{decode_value, encode_command, value_end};

/// Bytes of the field and value of each entry together.
pub(crate) const ENTRY_BYTES: usize = 100;

/// A protocol, and what an append is in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Speech {
    /// Redis' protocol; an append is an XADD.
    Resp,
    /// The same, and each append is followed by `WAIT 1 0`.
    RespWait,
    /// Length-prefixed bytes, as [`crate::servers::ideal`] takes them.
    Frames,
    /// NATS' protocol; an append is a publication that a JetStream stream stores and answers.
    Nats,
    /// The same, but a pipeline is one atomic batch with one reply.
    NatsBatches,
}

/// One reply.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    Done,
    Error(String),
    /// Ask there instead.
    Moved(String),
}

impl Speech {
    /// The bytes to send first on a stream's connection, and the bytes that end the server's reply to them.
    pub(crate) fn greeting(self, key: &str) -> Option<(String, &'static [u8])> {
        let connect = format!(
            "CONNECT {{\"verbose\":false,\"pedantic\":false,\"headers\":{}}}",
            self == Speech::NatsBatches
        );
        // Only this connection receives the replies to its own publications.
        matches!(self, Speech::Nats | Speech::NatsBatches)
            .then(|| (format!("{connect}\r\nSUB _R.{key} 1\r\nPING\r\n"), b"PONG\r\n".as_slice()))
    }

    /// An append of [`ENTRY_BYTES`] to a stream, and the number of replies that it gets.
    pub(crate) fn append(self, key: &str) -> (Vec<u8>, usize) {
        let value = vec![b'x'; ENTRY_BYTES - 1];
        let mut out = Vec::new();
        let mut answers = 1;
        match self {
            Speech::Resp => {
                encode_command([b"XADD".as_slice(), key.as_bytes(), b"*", b"f", &value], &mut out)
            }
            Speech::RespWait => {
                encode_command([b"XADD".as_slice(), key.as_bytes(), b"*", b"f", &value], &mut out);
                encode_command(["WAIT", "1", "0"].map(str::as_bytes), &mut out);
                answers = 2;
            }
            Speech::Frames => {
                let (bytes, _) = Speech::Resp.append(key);
                out.extend_from_slice(&u32::try_from(bytes.len()).expect("short").to_le_bytes());
                out.extend_from_slice(&bytes);
            }
            Speech::Nats | Speech::NatsBatches => {
                out.extend_from_slice(format!("PUB {key} _R.{key} {ENTRY_BYTES}\r\nf").as_bytes());
                out.extend_from_slice(&value);
                out.extend_from_slice(b"\r\n");
            }
        }
        (out, answers)
    }

    /// Parses the next reply, if it has arrived completely.
    pub(crate) fn answer(self, input: &mut BytesMut) -> Result<Option<Answer>> {
        match self {
            Speech::Resp | Speech::RespWait => resp_answer(input),
            Speech::Frames => Ok((input.len() >= 8).then(|| {
                input.advance(8);
                Answer::Done
            })),
            Speech::Nats | Speech::NatsBatches => nats_answer(input),
        }
    }
}

/// An atomic batch of `count` publications, of which the last commits it and gets the reply.
pub(crate) fn nats_batch(key: &str, id: u64, count: usize) -> Vec<u8> {
    let body = "x".repeat(ENTRY_BYTES);
    let message = |number| {
        let (inbox, commit) = if number == count {
            (format!(" _R.{key}"), "Nats-Batch-Commit: 1\r\n")
        } else {
            (String::new(), "")
        };
        let headers =
            format!("NATS/1.0\r\nNats-Batch-Id: {id}\r\nNats-Batch-Sequence: {number}\r\n{commit}\r\n");
        format!("HPUB {key}{inbox} {} {}\r\n{headers}{body}\r\n", headers.len(), headers.len() + ENTRY_BYTES)
    };
    (1..=count).map(message).collect::<String>().into_bytes()
}

/// Looks into errors only: the load shares the processors with the servers, and what it spends they lack.
fn resp_answer(input: &mut BytesMut) -> Result<Option<Answer>> {
    if input.first() != Some(&b'-') {
        let end = value_end(input)?;
        return Ok(end.map(|end| {
            input.advance(end);
            Answer::Done
        }));
    }
    Ok(decode_value(input)?.map(|value| {
        let text = value.error().map(|text| String::from_utf8_lossy(text).into_owned()).unwrap_or_default();
        match weir_harness::client::parse_moved(&text) {
            Some((_, to)) => Answer::Moved(to),
            None => Answer::Error(text),
        }
    }))
}

/// Parses `MSG subject sid bytes\r\n...\r\n`. Pings are skipped: they are too rare to need a response within a round.
fn nats_answer(input: &mut BytesMut) -> Result<Option<Answer>> {
    loop {
        let Some(end) = input.windows(2).position(|two| two == b"\r\n") else { return Ok(None) };
        let line = String::from_utf8_lossy(&input[..end]).into_owned();
        let word = line.split(' ').next().unwrap_or_default();
        match word {
            "MSG" => {
                let length: usize = line.rsplit(' ').next().and_then(|n| n.parse().ok()).context("MSG")?;
                let whole = end + 2 + length + 2;
                if input.len() < whole {
                    return Ok(None);
                }
                let body = String::from_utf8_lossy(&input[end + 2..end + 2 + length]).into_owned();
                input.advance(whole);
                return Ok(Some(if body.contains("\"error\"") { Answer::Error(body) } else { Answer::Done }));
            }
            "INFO" | "PING" | "PONG" | "+OK" => input.advance(end + 2),
            _ => bail!("NATS said {line}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_of_nats_are_cut_where_they_end() {
        let mut input = BytesMut::from(
            &b"INFO {}\r\nMSG _R.a 1 24\r\n{\"stream\":\"S0\",\"seq\":17}\r\nMSG _R.a 1 28\r\n{\"error\":{\"code\":503,\"x\":1}}\r\nMSG _"[..],
        );
        assert_eq!(Speech::Nats.answer(&mut input).unwrap(), Some(Answer::Done));
        assert!(matches!(Speech::Nats.answer(&mut input).unwrap(), Some(Answer::Error(_))));
        assert_eq!(Speech::Nats.answer(&mut input).unwrap(), None);
        assert_eq!(&input[..], b"MSG _");
    }

    #[test]
    fn of_a_reply_only_its_errors_are_read() {
        let mut input = BytesMut::from(&b"*1\r\n$2\r\n-1\r\n-MOVED 5 [::1]:7001\r\n-ERR no\r\n$3\r\nab"[..]);
        assert_eq!(Speech::Resp.answer(&mut input).unwrap(), Some(Answer::Done));
        assert_eq!(Speech::Resp.answer(&mut input).unwrap(), Some(Answer::Moved("[::1]:7001".into())));
        assert_eq!(Speech::Resp.answer(&mut input).unwrap(), Some(Answer::Error("ERR no".into())));
        assert_eq!(Speech::Resp.answer(&mut input).unwrap(), None);
        assert_eq!(&input[..], b"$3\r\nab");
    }

    #[test]
    fn a_frame_is_as_long_as_the_command() {
        let (frame, answers) = Speech::Frames.append("k");
        let (command, _) = Speech::Resp.append("k");
        assert_eq!((frame.len(), answers), (command.len() + 4, 1));
    }
}
