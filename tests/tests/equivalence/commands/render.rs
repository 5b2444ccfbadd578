//! Replies as text that does not depend on when a case ran. Times are rounded to hours, and types stay distinct.

use crate::receipts;
use std::fmt::Write;
use std::time::{SystemTime, UNIX_EPOCH};
use weir_resp::Value;

const HOUR_MS: i64 = 3_600_000;
/// When the fixtures expire.
const DEADLINE_MS: i64 = 4_000_000_000_000;

pub(super) fn render(replies: &[Value]) -> String {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64;
    let mut text = String::new();
    render_list(replies, now_ms, &mut text).unwrap();
    text
}

fn hours(ms: i64) -> i64 {
    (ms + HOUR_MS / 2).div_euclid(HOUR_MS)
}

fn id_ms(value: &Value) -> Option<i64> {
    let bytes = value.bytes().filter(|bytes| bytes.first().is_some_and(u8::is_ascii_digit))?;
    str::from_utf8(bytes).ok()?.split_once('-')?.0.parse().ok()
}

/// Whether an element is the idle time of a consumer, or of an entry in XPENDING or XREADGROUP CLAIM.
fn is_idle_time(list: &[Value], at: usize) -> bool {
    let name = at.checked_sub(1).and_then(|before| list[before].bytes());
    name.is_some_and(|name| name == "idle" || name == "inactive")
        || (at == 2 && list.len() == 4 && id_ms(&list[0]).is_some())
}

fn render_list(list: &[Value], now_ms: i64, text: &mut String) -> std::fmt::Result {
    let is_near = |ms: i64, other_ms: i64| ms.abs_diff(other_ms) < 24 * HOUR_MS as u64;
    text.push('[');
    for (at, value) in list.iter().enumerate() {
        match value {
            Value::Array(inner) => render_list(inner, now_ms, text),
            Value::Int(ms) if is_near(*ms, now_ms) => write!(text, "now{:+}h", hours(ms - now_ms)),
            Value::Int(ms) if is_near(*ms, DEADLINE_MS - now_ms) => text.write_str("pttl"),
            Value::Int(s) if is_near(s.saturating_mul(1000), DEADLINE_MS - now_ms) => text.write_str("ttl"),
            Value::Int(ms @ 0..) if is_idle_time(list, at) => write!(text, "{}h", hours(*ms)),
            Value::Int(number) => write!(text, ":{number}"),
            Value::Bulk(_) if id_ms(value).is_some_and(|ms| is_near(ms, now_ms)) => text.write_str("new-id"),
            Value::Bulk(_) if let Some(receipt) = receipts::parse(value) => {
                write!(text, "{}:fence", receipt.id)
            }
            Value::Bulk(bytes) => write!(text, "'{}'", bytes.escape_ascii()),
            // Lua has only one kind of nil.
            _ if value.is_nil() => text.write_str("nil"),
            other => write!(text, "{other:?}"),
        }?;
        text.push(' ');
    }
    text.write_char(']')
}
