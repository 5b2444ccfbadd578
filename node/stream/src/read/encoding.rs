//! OBJECT ENCODING: reports the encoding that Redis would choose for the current value, with its default settings.
//! Weir does not store values in those encodings.

use crate::base::canonical_int;
use crate::command::Key;
use crate::machine::Machine;
use crate::rdb::fit_listpack;
use crate::reply::Reply;
use crate::values::{Collection, Value};
use bytes::Bytes;

/// The maximum length of an `embstr` string.
const EMBEDDED_BYTES_MAX: usize = 44;
/// The maximum number of members in an `intset`.
const INTSET_MAX: u64 = 512;
/// The maximum number of members in a `listpack`, and the maximum length of each.
const FEW: u64 = 128;
const SHORT: usize = 64;
/// The maximum size of a list that is a single `listpack`.
const LIST_BYTES_MAX: usize = 8192;

impl Machine {
    /// Whether Redis would store the collection in a listpack or intset.
    pub(super) fn is_compact(&self, key: &Key) -> bool {
        !matches!(self.encoding(key), Reply::Bulk(name) if name == "hashtable" || name == "skiplist")
    }

    pub(crate) fn encoding(&self, key: &Key) -> Reply {
        let Some(item) = self.keyspace.get(key) else { return Reply::NilBulk };
        Reply::Bulk(Bytes::from_static(match &item.value() {
            Value::Stream(_) => b"stream",
            Value::String(value) if value.len() > EMBEDDED_BYTES_MAX => b"raw",
            Value::String(value) if canonical_int(&value.view().whole()).is_some() => b"int",
            Value::String(_) => b"embstr",
            Value::Set(set) => {
                let mut members = set.members.iter().map(|(member, _)| member);
                if set.len() <= INTSET_MAX && members.all(|member| canonical_int(member).is_some()) {
                    b"intset"
                } else if set.len() <= FEW && set.members.iter().all(|(member, _)| member.len() <= SHORT) {
                    b"listpack"
                } else {
                    b"hashtable"
                }
            }
            Value::SortedSet(set)
                if set.len() <= FEW && set.iter().all(|(member, _)| member.len() <= SHORT) =>
            {
                b"listpack"
            }
            Value::SortedSet(_) => b"skiplist",
            Value::List(list) if fit_listpack(list.elements.iter_from(0), LIST_BYTES_MAX) => b"listpack",
            Value::List(_) => b"quicklist",
            Value::Hash(hash) => hash.encoding().as_bytes(),
        }))
    }
}
