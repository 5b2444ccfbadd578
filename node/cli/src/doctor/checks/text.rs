//! Times and names in findings.

use crate::terminal::rough_duration;
use std::fmt::Write;
use std::time::Duration;
use weir_admin::Name;

/// A longer name is replaced by a placeholder in a command.
const ARGUMENT_BYTES_MAX: usize = 200;

/// Rounds down to one unit.
pub(super) fn span(time: Duration) -> String {
    if time.as_secs() < 2 { format!("{} ms", time.as_millis()) } else { rough_duration(time) }
}

/// A name as the prompt of redis-cli reads it. It has no character that a shell would execute if it is pasted there.
pub(super) fn argument(name: &Name, placeholder: &str) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b":_-./@{}".contains(byte);
    if name.0.len() > ARGUMENT_BYTES_MAX {
        return placeholder.to_owned();
    }
    let mut text = String::new();
    for byte in &name.0 {
        let _ = if is_plain(byte) {
            write!(text, "{}", char::from(*byte))
        } else {
            write!(text, "\\x{byte:02x}")
        };
    }
    if text.is_empty() || text.contains('\\') { format!("\"{text}\"") } else { text }
}

/// Prefixes a remedy with the way to the stream's database.
pub(super) fn in_database(db: u8, remedy: String) -> String {
    if db == 0 {
        remedy
    } else {
        format!("in database {db} (`--db {db}` for weir, `SELECT {db}` on a plain port), {remedy}")
    }
}
