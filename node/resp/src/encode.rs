//! Encodes RESP2 and RESP3 into a byte vector.

use crate::number::{double_text, push_i64};

/// Protocol version of a connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Proto {
    /// RESP2, until `HELLO 3`.
    #[default]
    Resp2,
    /// RESP3.
    Resp3,
}

impl Proto {
    /// The version number, 2 or 3.
    pub fn number(self) -> i64 {
        match self {
            Proto::Resp2 => 2,
            Proto::Resp3 => 3,
        }
    }
}

/// Appends replies to `out`. Aggregates announce their length first; the caller then writes that many elements.
#[derive(Debug)]
pub struct Encoder<'a> {
    /// The protocol version to write.
    pub proto: Proto,
    /// The buffer to append to.
    pub out: &'a mut Vec<u8>,
}

impl<'a> Encoder<'a> {
    /// Creates an encoder that appends to `out` in the protocol version `proto`.
    pub fn new(proto: Proto, out: &'a mut Vec<u8>) -> Self {
        Encoder { proto, out }
    }

    /// Writes a simple string. `text` must not contain CR or LF.
    pub fn simple(&mut self, text: &str) {
        self.line(b'+', text.as_bytes());
    }

    /// Writes an error. `text` includes its prefix, such as `ERR`. CR and LF are replaced by spaces.
    pub fn error(&mut self, text: &str) {
        self.out.push(b'-');
        let from = self.out.len();
        self.out.extend_from_slice(text.as_bytes());
        for byte in &mut self.out[from..] {
            if matches!(byte, b'\r' | b'\n') {
                *byte = b' ';
            }
        }
        self.end();
    }

    /// Integer.
    pub fn int(&mut self, n: i64) {
        self.out.push(b':');
        push_i64(self.out, n);
        self.end();
    }

    /// Bulk string.
    pub fn bulk(&mut self, bytes: &[u8]) {
        self.head(b'$', bytes.len());
        self.out.extend_from_slice(bytes);
        self.end();
    }

    /// Bulk string of `len` bytes whose content is supplied by `body`, which gets the output after the header.
    pub fn bulk_with(&mut self, len: usize, body: impl FnOnce(&mut Vec<u8>)) {
        self.head(b'$', len);
        body(self.out);
        self.end();
    }

    /// Writes the entry ID `ms-seq` as a bulk string, without allocating a `String`.
    pub fn id(&mut self, ms: u64, seq: u64) {
        let (mut ms_text, mut seq_text) = (itoa::Buffer::new(), itoa::Buffer::new());
        let (ms, seq) = (ms_text.format(ms).as_bytes(), seq_text.format(seq).as_bytes());
        self.head(b'$', ms.len() + 1 + seq.len());
        self.out.extend_from_slice(ms);
        self.out.push(b'-');
        self.out.extend_from_slice(seq);
        self.end();
    }

    /// Writes a null bulk string, or RESP3's null.
    pub fn nil_bulk(&mut self) {
        self.out.extend_from_slice(match self.proto {
            Proto::Resp2 => b"$-1\r\n",
            Proto::Resp3 => b"_\r\n",
        });
    }

    /// Writes a null array, or RESP3's null.
    pub fn nil_array(&mut self) {
        self.out.extend_from_slice(match self.proto {
            Proto::Resp2 => b"*-1\r\n",
            Proto::Resp3 => b"_\r\n",
        });
    }

    /// Writes the header of an array of `len` elements.
    pub fn array(&mut self, len: usize) {
        self.head(b'*', len);
    }

    /// Writes the header of a set of `len` elements, or of an array in RESP2.
    pub fn set(&mut self, len: usize) {
        match self.proto {
            Proto::Resp2 => self.head(b'*', len),
            Proto::Resp3 => self.head(b'~', len),
        }
    }

    /// Writes the header of a push of `len` elements, or of an array in RESP2.
    pub fn push(&mut self, len: usize) {
        match self.proto {
            Proto::Resp2 => self.head(b'*', len),
            Proto::Resp3 => self.head(b'>', len),
        }
    }

    /// Writes a double, or its text as a bulk string in RESP2.
    pub fn double(&mut self, number: f64) {
        self.number(&double_text(number));
    }

    /// Writes a double that the caller has already formatted as text.
    pub fn number(&mut self, text: &str) {
        match self.proto {
            Proto::Resp2 => self.bulk(text.as_bytes()),
            Proto::Resp3 => self.line(b',', text.as_bytes()),
        }
    }

    /// The text of a double as a bulk string.
    pub fn double_text(&mut self, number: f64) {
        self.bulk(double_text(number).as_bytes());
    }

    /// Writes a boolean, or the integer 1 or 0 in RESP2.
    pub fn bool(&mut self, yes: bool) {
        match self.proto {
            Proto::Resp2 => self.int(yes.into()),
            Proto::Resp3 => self.line(b'#', if yes { b"t" } else { b"f" }),
        }
    }

    /// Writes a big number, or a bulk string in RESP2. `digits` must not contain CR or LF.
    pub fn big_number(&mut self, digits: &[u8]) {
        match self.proto {
            Proto::Resp2 => self.bulk(digits),
            Proto::Resp3 => self.line(b'(', digits),
        }
    }

    /// Writes a verbatim string with a three-letter format, or only the text as a bulk string in RESP2.
    pub fn verbatim(&mut self, format: &[u8], text: &[u8]) {
        if self.proto == Proto::Resp2 {
            return self.bulk(text);
        }
        let mut letters = *b"   ";
        letters.iter_mut().zip(format).for_each(|(to, from)| *to = *from);
        self.head(b'=', letters.len() + 1 + text.len());
        self.out.extend_from_slice(&letters);
        self.out.push(b':');
        self.out.extend_from_slice(text);
        self.end();
    }

    /// Writes the header of a map of `len` pairs, or of an array of twice as many elements in RESP2.
    pub fn map(&mut self, len: usize) {
        match self.proto {
            Proto::Resp2 => self.head(b'*', len * 2),
            Proto::Resp3 => self.head(b'%', len),
        }
    }

    fn head(&mut self, kind: u8, len: usize) {
        // Most lengths have one digit, which needs no general formatting.
        if let digit @ 0..10 = len {
            return self.out.extend_from_slice(&[kind, b'0' + digit as u8, b'\r', b'\n']);
        }
        self.out.push(kind);
        self.out.extend_from_slice(itoa::Buffer::new().format(len).as_bytes());
        self.end();
    }

    fn line(&mut self, kind: u8, text: &[u8]) {
        self.out.push(kind);
        self.out.extend_from_slice(text);
        self.end();
    }

    fn end(&mut self) {
        self.out.extend_from_slice(b"\r\n");
    }
}

/// Appends a command as clients send it: an array of bulk strings.
pub fn encode_command<I>(args: I, out: &mut Vec<u8>)
where
    I: IntoIterator,
    I::IntoIter: ExactSizeIterator,
    I::Item: AsRef<[u8]>,
{
    let args = args.into_iter();
    let mut encoder = Encoder::new(Proto::Resp2, out);
    encoder.array(args.len());
    for arg in args {
        encoder.bulk(arg.as_ref());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(proto: Proto, write: impl FnOnce(&mut Encoder)) -> String {
        let mut out = Vec::new();
        write(&mut Encoder::new(proto, &mut out));
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn nulls_and_maps_differ_by_version() {
        let write = |e: &mut Encoder| {
            e.map(1);
            e.nil_bulk();
            e.nil_array();
        };
        assert_eq!(written(Proto::Resp2, write), "*2\r\n$-1\r\n*-1\r\n");
        assert_eq!(written(Proto::Resp3, write), "%1\r\n_\r\n_\r\n");
    }

    #[test]
    fn an_error_stays_on_one_line() {
        assert_eq!(written(Proto::Resp2, |e| e.error("ERR a\r\nb")), "-ERR a  b\r\n");
    }

    #[test]
    fn ids_are_written_in_full() {
        assert_eq!(written(Proto::Resp2, |e| e.id(0, 1)), "$3\r\n0-1\r\n");
        assert_eq!(
            written(Proto::Resp2, |e| e.id(u64::MAX, u64::MAX)),
            "$41\r\n18446744073709551615-18446744073709551615\r\n"
        );
    }
}
