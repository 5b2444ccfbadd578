//! Encodes a [`Reply`] as RESP2 or RESP3. A reply itself is independent of the protocol version, which matters only
//! here.

use bytes::Bytes;
use weir_resp::{Encoder, Proto};
use weir_stream::{Entries, Reply};

/// Appends the encoding of `reply` in the protocol version `proto` to `out`.
pub fn encode(reply: &Reply, proto: Proto, out: &mut Vec<u8>) {
    write(reply, &mut Encoder::new(proto, out), &mut None);
}

/// Like [`encode`], but passes the output on in chunks, so that large values are not copied and `out` stays small.
///
/// Each call of `chunks` receives the bytes encoded so far, and a large value (possibly empty) that must be sent
/// after them. The last part of the reply remains in `out`.
pub fn encode_chunked(
    reply: &Reply,
    proto: Proto,
    out: &mut Vec<u8>,
    chunks: &mut dyn FnMut(Vec<u8>, Bytes),
) {
    write(reply, &mut Encoder::new(proto, out), &mut Some(chunks));
}

/// The callback of [`encode_chunked`], or `None` if the whole reply goes into one buffer.
type Chunks<'a> = Option<&'a mut dyn FnMut(Vec<u8>, Bytes)>;

/// Values of at least this size are passed to the chunk callback by reference instead of being copied.
const SHARED_BYTES_MIN: usize = 64 << 10;
/// A new chunk starts once the buffer holds this many bytes.
const CHUNK_BYTES: usize = 448 << 10;

/// Writes `value` as a bulk string. `owner` is the shared buffer that contains `value`, if there is one. It allows a
/// large value to be sent without a copy.
fn bulk(value: &[u8], owner: Option<&Bytes>, to: &mut Encoder<'_>, chunks: &mut Chunks<'_>) {
    match (owner, chunks) {
        (Some(owner), Some(chunks)) if value.len() >= SHARED_BYTES_MIN => to.bulk_with(value.len(), |out| {
            chunks(out.clone(), owner.slice_ref(value));
            out.clear();
        }),
        _ => to.bulk(value),
    }
}

fn end_full_chunk(to: &mut Encoder<'_>, chunks: &mut Chunks<'_>) {
    if to.out.len() >= CHUNK_BYTES
        && let Some(chunks) = chunks
    {
        chunks(std::mem::take(to.out), Bytes::new());
    }
}

/// A reply with at most this many elements, and at most [`SHORT_REPLY_BYTES_MAX`] bytes, takes less than a
/// millisecond to encode.
const SHORT_REPLY_ELEMENTS_MAX: usize = 4096;
const SHORT_REPLY_BYTES_MAX: usize = 512 << 10;

/// Whether encoding and freeing the reply may take a millisecond or more.
pub fn is_long(reply: &Reply) -> bool {
    let size = reply.size();
    size.payload_bytes > SHORT_REPLY_BYTES_MAX || size.elements > SHORT_REPLY_ELEMENTS_MAX || size.computes
}

fn write(reply: &Reply, to: &mut Encoder<'_>, chunks: &mut Chunks<'_>) {
    end_full_chunk(to, chunks);
    match reply {
        // `Reply::None` means that no reply was requested, so only a bug in the caller gets here. Writing nil keeps
        // the connection's later replies matched to their commands.
        Reply::None => to.nil_bulk(),
        Reply::Ok => to.simple("OK"),
        Reply::Simple(text) => to.simple(text),
        Reply::Line(text) => to.simple(&String::from_utf8_lossy(text)),
        Reply::Int(n) => to.int(*n),
        Reply::Bulk(bytes) => bulk(bytes, Some(bytes), to, chunks),
        Reply::Dump(dump) => write(&Reply::Bulk(dump.payload().into()), to, chunks),
        Reply::Lcs(strings) => write(&strings.reply(), to, chunks),
        Reply::Id(id) => to.id(id.ms, id.seq),
        Reply::NilBulk => to.nil_bulk(),
        Reply::NilArray => to.nil_array(),
        Reply::Array(items) => {
            to.array(items.len());
            items.iter().for_each(|item| write(item, to, chunks));
        }
        Reply::Set(items) => {
            to.set(items.len());
            items.iter().for_each(|item| write(item, to, chunks));
        }
        Reply::Push(items) => {
            to.push(items.len());
            items.iter().for_each(|item| write(item, to, chunks));
        }
        Reply::Many(replies) => replies.iter().for_each(|reply| write(reply, to, chunks)),
        Reply::Double(number) => to.double(*number),
        Reply::DoubleText(number) => to.double_text(*number),
        Reply::Number(text) => to.number(text),
        Reply::Map(pairs) => {
            to.map(pairs.len());
            for (key, value) in pairs {
                write(key, to, chunks);
                write(value, to, chunks);
            }
        }
        Reply::Pairs(pairs) => {
            let nested = to.proto == Proto::Resp3;
            to.array(if nested { pairs.len() } else { pairs.len() * 2 });
            for (left, right) in pairs {
                if nested {
                    to.array(2);
                }
                write(left, to, chunks);
                write(right, to, chunks);
            }
        }
        Reply::Entries(list) => entries(list, to, chunks),
        Reply::Streams(streams) => {
            match to.proto {
                Proto::Resp2 => to.array(streams.len()),
                Proto::Resp3 => to.map(streams.len()),
            }
            for (key, list) in streams {
                if to.proto == Proto::Resp2 {
                    to.array(2);
                }
                to.bulk(key);
                entries(list, to, chunks);
            }
        }
        Reply::Error(refusal) => to.error(&refusal.to_string()),
        Reply::Bool(yes) => to.bool(*yes),
        Reply::BigNumber(digits) => to.big_number(digits),
        Reply::Verbatim(format, text) => to.verbatim(format, text),
    }
}

fn entries(list: &Entries, to: &mut Encoder<'_>, chunks: &mut Chunks<'_>) {
    // The packed size is a good estimate of the encoded size, so reserve it once instead of growing repeatedly.
    to.out.reserve((list.packed_len() + 32 * list.len()).min(SHARED_BYTES_MIN));
    to.array(list.len());
    for entry in list.iter() {
        end_full_chunk(to, chunks);
        to.array(if entry.delivery.is_some() { 4 } else { 2 });
        to.id(entry.id.ms, entry.id.seq);
        match entry.fields {
            None => to.nil_array(),
            Some(strings) => {
                to.array(strings.len());
                strings.for_each(|string| bulk(string, list.shared(), to, chunks));
            }
        }
        if let Some((idle_ms, deliveries)) = entry.delivery {
            let shown = |n: u64| i64::try_from(n).unwrap_or(i64::MAX);
            to.int(idle_ms.map_or(-1, shown));
            to.int(shown(deliveries));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_stream::EntryId;

    fn written(reply: &Reply, proto: Proto) -> String {
        let mut out = Vec::new();
        encode(reply, proto, &mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn streams_are_encoded_as_pairs_in_resp2_and_as_a_map_in_resp3() {
        let mut list = Entries::new();
        list.push(EntryId::new(1, 2), [&b"f"[..], b"v"].into_iter());
        list.push_gone(EntryId::new(3, 0));
        let reply = Reply::Streams(vec![(Bytes::from_static(b"k"), list)]);
        let body2 = "*2\r\n*2\r\n$3\r\n1-2\r\n*2\r\n$1\r\nf\r\n$1\r\nv\r\n*2\r\n$3\r\n3-0\r\n*-1\r\n";
        let body3 = body2.replace("*-1\r\n", "_\r\n");
        assert_eq!(written(&reply, Proto::Resp2), format!("*1\r\n*2\r\n$1\r\nk\r\n{body2}"));
        assert_eq!(written(&reply, Proto::Resp3), format!("%1\r\n$1\r\nk\r\n{body3}"));
    }
}
