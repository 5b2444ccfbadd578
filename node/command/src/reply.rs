//! Replies to bytes. The only place that knows protocol versions.

use bytes::Bytes;
use weir_resp::{Encoder, Proto};
use weir_stream::{Entries, Reply};

/// Appends `reply` in version `proto`.
pub fn encode(reply: &Reply, proto: Proto, out: &mut Vec<u8>) {
    write(reply, &mut Encoder::new(proto, out), &mut None);
}

/// As [`encode`], without copying large values or growing `out` without bound. Each call of `chunks` takes over the
/// content of `out` and a value, possibly empty, that follows it. The end of the reply remains in `out`.
pub fn encode_chunked(
    reply: &Reply,
    proto: Proto,
    out: &mut Vec<u8>,
    chunks: &mut dyn FnMut(Vec<u8>, Bytes),
) {
    write(reply, &mut Encoder::new(proto, out), &mut Some(chunks));
}

type Chunks<'a> = Option<&'a mut dyn FnMut(Vec<u8>, Bytes)>;

/// Values of this size or more are passed by reference.
const SHARED_BYTES_MIN: usize = 64 << 10;
/// Encoded bytes after which a new chunk starts.
const CHUNK_BYTES: usize = 448 << 10;

/// Writes `value`, which lies inside `owner` if there is one.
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

/// So many strings, or so many bytes, are written in less than a millisecond.
const STRINGS_FEW: usize = 4096;
const BYTES_FEW: usize = 512 << 10;

/// Whether it takes a millisecond or more to write the reply and to free it.
pub fn is_long(reply: &Reply) -> bool {
    let size = reply.size();
    size.payload_bytes > BYTES_FEW || size.elements > STRINGS_FEW || size.computes
}

fn write(reply: &Reply, to: &mut Encoder<'_>, chunks: &mut Chunks<'_>) {
    end_full_chunk(to, chunks);
    match reply {
        // Asked for nothing: only a mistake of the caller ends here, and an answer keeps the stream in step.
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
    // The packed form is close to what is written; one growth instead of many.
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
    fn streams_are_pairs_or_a_map() {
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
