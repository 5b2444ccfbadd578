//! Decodes the commands that clients send. Each RESP array or inline line is one command.

use crate::{inline, number::parse_i64};
use bytes::{Bytes, BytesMut};

/// Limits on the size of a client's commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The maximum length of one argument, in bytes (`proto-max-bulk-len`).
    pub bulk_bytes_max: usize,
    /// The maximum number of arguments in one command.
    pub args_max: usize,
    /// The maximum length of an inline command, or of a line that holds a count or a length, in bytes.
    pub line_bytes_max: usize,
    /// The maximum size of a whole command, in bytes (`client-query-buffer-limit`).
    pub frame_bytes_max: usize,
    /// Whether the client is still unauthenticated. If so, the errors for too many or too long arguments say so.
    pub before_login: bool,
}

impl Limits {
    /// The limits that Redis applies to an unauthenticated client. They are large enough for AUTH and HELLO.
    pub fn before_login() -> Self {
        Limits { bulk_bytes_max: 16 * 1024, args_max: 10, before_login: true, ..Limits::default() }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            bulk_bytes_max: 512 * 1024 * 1024,
            args_max: 1024 * 1024,
            line_bytes_max: 64 * 1024,
            frame_bytes_max: 1024 * 1024 * 1024,
            before_login: false,
        }
    }
}

/// The input is not a valid command. The server replies with `-ERR` and this text, and then closes the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// The argument count after `*` is not a number, or exceeds the limit.
    #[error("Protocol error: invalid multibulk length")]
    MultibulkLength,
    /// An unauthenticated client sent more arguments than it may.
    #[error("Protocol error: unauthenticated multibulk length")]
    LoginMultibulkLength,
    /// An unauthenticated client sent a longer argument than it may.
    #[error("Protocol error: unauthenticated bulk length")]
    LoginBulkLength,
    /// The length after `$` is not a number, is negative, or exceeds the limit.
    #[error("Protocol error: invalid bulk length")]
    BulkLength,
    /// An argument does not start with `$`.
    #[error("Protocol error: expected '$', got '{}'", printable(.0))]
    ExpectedBulk(u8),
    /// An inline command is longer than [`Limits::line_bytes_max`].
    #[error("Protocol error: too big inline request")]
    InlineTooBig,
    /// The line with the argument count is longer than [`Limits::line_bytes_max`].
    #[error("Protocol error: too big mbulk count string")]
    CountTooBig,
    /// The line with an argument's length is longer than [`Limits::line_bytes_max`].
    #[error("Protocol error: too big bulk count string")]
    LengthTooBig,
    /// An inline command has a quote that is not closed.
    #[error("Protocol error: unbalanced quotes in request")]
    UnbalancedQuotes,
    /// The command as a whole is over [`Limits::frame_bytes_max`].
    #[error("Protocol error: too big request")]
    FrameTooBig,
}

fn printable(byte: &u8) -> char {
    if byte.is_ascii_control() || !byte.is_ascii() { '?' } else { char::from(*byte) }
}

/// Splits a connection's input buffer into commands.
///
/// The decoder keeps its position in a partly received command, so it scans a large command only once, however many
/// reads it takes to arrive. After an error, the rest of the input cannot be decoded.
#[derive(Debug, Default)]
pub struct Decoder {
    limits: Limits,
    partial: Partial,
}

/// The progress of decoding a command that has not fully arrived.
#[derive(Debug, Default)]
struct Partial {
    /// The offset in the buffer up to which the command has been parsed.
    at: usize,
    /// The number of arguments that remain to be read, or `None` until the count has been read.
    left: Option<usize>,
    /// The length of the current argument, once its length line has been read.
    body: Option<usize>,
    /// The start and end offsets in the buffer of the arguments read so far.
    args: Vec<(usize, usize)>,
}

impl Decoder {
    /// Creates a decoder with the given limits.
    pub fn new(limits: Limits) -> Self {
        Decoder { limits, partial: Partial::default() }
    }

    /// Replaces the limits. Call it between two commands, for example after the client has authenticated.
    pub fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// Removes the next complete command from the front of `buf`, and returns its arguments. The list is never empty,
    /// and starts with the command's name.
    ///
    /// `None` means that more bytes are needed. The partial command then stays in `buf`, and the caller may only
    /// append to `buf` before the next call. The arguments of a RESP array share the buffer's allocation instead of
    /// being copied.
    ///
    /// # Errors
    /// The input violates the protocol or a limit. The caller must close the connection.
    pub fn next(&mut self, buf: &mut BytesMut) -> Result<Option<Vec<Bytes>>, ProtocolError> {
        loop {
            if self.partial.left.is_none() {
                match buf.first() {
                    None => return Ok(None),
                    Some(b'*') => {
                        let Some((line, next)) =
                            line(buf, 1, self.limits.line_bytes_max, ProtocolError::CountTooBig)?
                        else {
                            return Ok(None);
                        };
                        let count = parse_i64(line).ok_or(ProtocolError::MultibulkLength)?;
                        if count > self.limits.args_max as i64 && self.limits.before_login {
                            return Err(ProtocolError::LoginMultibulkLength);
                        }
                        if count > self.limits.args_max as i64 {
                            return Err(ProtocolError::MultibulkLength);
                        }
                        if count <= 0 {
                            let _ = buf.split_to(next);
                            continue;
                        }
                        self.partial.at = next;
                        self.partial.left = Some(count as usize);
                        self.partial.args.reserve(count.min(64) as usize);
                    }
                    Some(_) => match self.inline(buf)? {
                        None => return Ok(None),
                        Some(words) if words.is_empty() => continue,
                        Some(words) => return Ok(Some(words)),
                    },
                }
            }
            return self.multibulk(buf);
        }
    }

    /// Returns how many more bytes the current argument needs, given that the buffer holds `buffered` bytes. The
    /// caller can use this to size its next read.
    pub fn missing(&self, buffered: usize) -> usize {
        match self.partial.body {
            Some(len) => (self.partial.at + len + 2).saturating_sub(buffered),
            None => 0,
        }
    }

    /// Decodes an inline command: one line of words, as typed into telnet. A blank line has no words.
    fn inline(&self, buf: &mut BytesMut) -> Result<Option<Vec<Bytes>>, ProtocolError> {
        let Some(end) = buf.iter().take(self.limits.line_bytes_max + 1).position(|&b| b == b'\n') else {
            return if buf.len() > self.limits.line_bytes_max {
                Err(ProtocolError::InlineTooBig)
            } else {
                Ok(None)
            };
        };
        let line = buf.split_to(end + 1);
        let line = &line[..end];
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        inline::split(line).map(Some).ok_or(ProtocolError::UnbalancedQuotes)
    }

    /// Continues to read the arguments of a RESP array whose count is already known.
    fn multibulk(&mut self, buf: &mut BytesMut) -> Result<Option<Vec<Bytes>>, ProtocolError> {
        let partial = &mut self.partial;
        let mut left = partial.left.unwrap_or(0);
        while left > 0 {
            let len = match partial.body {
                Some(len) => len,
                None => {
                    match buf.get(partial.at) {
                        None => return Ok(None),
                        Some(b'$') => {}
                        Some(&other) => return Err(ProtocolError::ExpectedBulk(other)),
                    }
                    let max = self.limits.line_bytes_max;
                    let Some((line, next)) = line(buf, partial.at + 1, max, ProtocolError::LengthTooBig)?
                    else {
                        return Ok(None);
                    };
                    let len = parse_i64(line).ok_or(ProtocolError::BulkLength)?;
                    let len = usize::try_from(len).map_err(|_| ProtocolError::BulkLength)?;
                    if len > self.limits.bulk_bytes_max && self.limits.before_login {
                        return Err(ProtocolError::LoginBulkLength);
                    }
                    if len > self.limits.bulk_bytes_max {
                        return Err(ProtocolError::BulkLength);
                    }
                    if next + len > self.limits.frame_bytes_max {
                        return Err(ProtocolError::FrameTooBig);
                    }
                    partial.at = next;
                    partial.body = Some(len);
                    len
                }
            };
            let end = partial.at + len;
            if buf.len() < end + 2 {
                return Ok(None);
            }
            partial.args.push((partial.at, end));
            partial.at = end + 2;
            partial.body = None;
            left -= 1;
            partial.left = Some(left);
        }
        let frame = buf.split_to(partial.at).freeze();
        let args = partial.args.drain(..).map(|(start, end)| frame.slice(start..end)).collect();
        if partial.args.capacity() > 1024 {
            partial.args = Vec::new();
        }
        partial.at = 0;
        partial.left = None;
        Ok(Some(args))
    }
}

/// Returns the line that starts at `from`, without its CRLF, and the offset that follows it. Returns `None` if the
/// line is incomplete, and `too_big` if it is longer than `max`.
fn line(
    buf: &BytesMut,
    from: usize,
    max: usize,
    too_big: ProtocolError,
) -> Result<Option<(&[u8], usize)>, ProtocolError> {
    let rest = &buf[from.min(buf.len())..];
    match rest.iter().take(max + 1).position(|&b| b == b'\r') {
        None if rest.len() > max => Err(too_big),
        None => Ok(None),
        Some(at) if at + 1 < rest.len() => Ok(Some((&rest[..at], from + at + 2))),
        Some(_) => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(bytes: &[u8]) -> (Vec<Vec<String>>, Option<ProtocolError>) {
        let mut decoder = Decoder::default();
        let mut buf = BytesMut::from(bytes);
        let mut frames = Vec::new();
        loop {
            match decoder.next(&mut buf) {
                Ok(Some(args)) => {
                    frames.push(args.iter().map(|a| String::from_utf8_lossy(a).into_owned()).collect())
                }
                Ok(None) => return (frames, None),
                Err(error) => return (frames, Some(error)),
            }
        }
    }

    #[test]
    fn a_pipeline_is_split_into_commands() {
        let (frames, error) = all(b"*1\r\n$4\r\nPING\r\n*2\r\n$4\r\nECHO\r\n$0\r\n\r\nGET a\r\n");
        assert_eq!(frames, vec![vec!["PING"], vec!["ECHO", ""], vec!["GET", "a"]]);
        assert_eq!(error, None);
    }

    #[test]
    fn empty_frames_and_lines_are_skipped() {
        let (frames, error) = all(b"\r\n\r\n*0\r\n*-1\r\n  \r\nPING\n");
        assert_eq!(frames, vec![vec!["PING"]]);
        assert_eq!(error, None);
    }

    #[test]
    fn malformed_input_gets_the_same_errors_as_in_redis() {
        for (bytes, text) in [
            (&b"*1\r\n+PING\r\n"[..], "Protocol error: expected '$', got '+'"),
            (b"*abc\r\n", "Protocol error: invalid multibulk length"),
            (b"*99999999\r\n", "Protocol error: invalid multibulk length"),
            (b"*1\r\n$abc\r\n", "Protocol error: invalid bulk length"),
            (b"*1\r\n$-1\r\n", "Protocol error: invalid bulk length"),
            (b"*1\r\n$999999999999\r\n", "Protocol error: invalid bulk length"),
            (b"SET \"a\r\n", "Protocol error: unbalanced quotes in request"),
        ] {
            let (_, error) = all(bytes);
            assert_eq!(error.map(|e| e.to_string()).as_deref(), Some(text));
        }
        let long = |head: &[u8]| all(&[head, &vec![b'1'; 70_000]].concat()).1;
        assert_eq!(long(b"x"), Some(ProtocolError::InlineTooBig));
        assert_eq!(long(b"*"), Some(ProtocolError::CountTooBig));
        assert_eq!(long(b"*1\r\n$"), Some(ProtocolError::LengthTooBig));
    }

    #[test]
    fn a_command_over_the_size_limit_is_rejected() {
        let mut decoder = Decoder::new(Limits { frame_bytes_max: 100, ..Limits::default() });
        let mut buf = BytesMut::from(&b"*2\r\n$4\r\nECHO\r\n$200\r\n"[..]);
        assert_eq!(decoder.next(&mut buf), Err(ProtocolError::FrameTooBig));
    }

    #[test]
    fn the_decoder_reports_how_many_bytes_an_argument_still_needs() {
        let mut decoder = Decoder::default();
        let mut buf = BytesMut::from(&b"*1\r\n$100\r\nabc"[..]);
        assert_eq!(decoder.next(&mut buf), Ok(None));
        assert_eq!(decoder.missing(buf.len()), 99);
    }
}
