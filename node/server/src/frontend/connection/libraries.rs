//! Adapts replies for client libraries that cannot parse Weir's additional fields.

use crate::client::Client;
use weir_command::table::Row;
use weir_stream::Reply;

/// Returns the function that adapts this command's reply for `client`, if its library needs one.
pub(super) fn adapter(client: &Client, row: &Row) -> Option<fn(Reply) -> Reply> {
    let state = (row.name == "xinfo|stream").then(|| client.state())?;
    rejects_unknown_fields(&state.library_name, &state.library_version).then_some(without_retention)
}

/// Whether the library fails on unknown fields in XINFO STREAM, as go-redis does before version 9.19.
fn rejects_unknown_fields(name: &[u8], version: &[u8]) -> bool {
    let mut numbers = version.split(|byte| *byte == b'.').map_while(weir_resp::parse_i64);
    name.starts_with(b"go-redis(")
        && numbers.next().zip(numbers.next()).is_some_and(|version| version < (9, 19))
}

fn without_retention(mut reply: Reply) -> Reply {
    if let Reply::Map(fields) = &mut reply {
        fields.retain(|(name, _)| !matches!(name, Reply::Bulk(name) if name.starts_with(b"retain-")));
    }
    reply
}
