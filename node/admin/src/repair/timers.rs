//! The reply to `XSCHEDULE LIST`.

use super::settings::duration_text;
use crate::Name;
use crate::dlq::connection::{array, name_in, number, number_in, pairs, string, text};
use crate::dlq::{Command, Connection, UnexpectedReply};
use bytes::Bytes;
use weir_resp::Value;

/// A waiting timer.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Timer {
    /// Its token.
    pub token: Name,
    /// When it fires next, in Unix milliseconds.
    pub due_ms: u64,
    /// The rule of a series, such as `every 10m` or `cron 30 2 * * * UTC`. With NOOVERLAP, it also says why the series skips.
    pub repeat: Option<String>,
    /// The fields of its entry.
    pub fields: Vec<(Bytes, Bytes)>,
}

impl Timer {
    /// Lists the earliest timers. A cluster below format level 7 has no series, and refuses `with_repeat`.
    pub fn command(key: &Name, from_ms: u64, count: usize, with_repeat: bool) -> Command {
        let mut after = vec!["FROM".into(), text(from_ms), "COUNT".into(), text(count)];
        after.extend(with_repeat.then(|| "WITHREPEAT".into()));
        Command::read("XSCHEDULE LIST", &key.into(), after)
    }

    /// Searches a stream's timers for `token`. The result has no `repeat`.
    ///
    /// # Errors
    /// The timers cannot be listed.
    #[doc(hidden)]
    pub async fn find<C: Connection>(
        connection: &mut C,
        key: &Name,
        token: &Name,
    ) -> Result<Option<Timer>, C::Error> {
        const PAGE: usize = 1000;
        let (mut from_ms, mut count) = (0, PAGE);
        loop {
            let page = Timer::list(&connection.call(Timer::command(key, from_ms, count, false)).await?)?;
            let found = page.iter().find(|timer| timer.token == *token);
            let (None, Some(last)) = (found, page.get(count - 1)) else { return Ok(found.cloned()) };
            // A page can start only at a time, so it has to hold all timers that share one.
            (from_ms, count) = if last.due_ms > from_ms { (last.due_ms, PAGE) } else { (from_ms, count * 2) };
        }
    }

    /// Whether an error reply to [`Timer::command`] means that the cluster does not support `with_repeat`.
    ///
    /// Older releases report the option as an unknown subcommand. This is kept for released programs, which may pass a
    /// whole message. New code classifies the reply with `ErrorKind::is_unsupported`.
    pub fn lacks_series(error: &str) -> bool {
        error.contains("nknown subcommand") || error.contains(" needs format level ")
    }

    /// # Errors
    /// The reply is not that of `XSCHEDULE LIST`.
    pub fn list(reply: &Value) -> Result<Vec<Timer>, UnexpectedReply> {
        let mut timers = Vec::new();
        for row in array(reply)? {
            let [token, due, fields, rest @ ..] = array(row)? else { return Err(UnexpectedReply) };
            timers.push(Timer {
                token: string(token)?[..].into(),
                due_ms: number(due).ok_or(UnexpectedReply)?,
                repeat: rest.first().and_then(rule),
                fields: pairs(fields)?,
            });
        }
        Ok(timers)
    }
}

fn rule(repeat: &Value) -> Option<String> {
    let mut rule = match number_in(repeat, "every") {
        Some(ms) => format!("every {}", duration_text(ms)),
        None => format!("cron {} {}", name_in(repeat, "cron")?, name_in(repeat, "tz")?),
    };
    if name_in(repeat, "overlap").is_some() {
        rule.push_str(", no overlap");
    }
    if let Some((skipped, id)) = number_in(repeat, "skipped").zip(name_in(repeat, "entry")) {
        let place = match name_in(repeat, "group") {
            Some(group) => format!("is {} in {group}", name_in(repeat, "state")?),
            None => "has no group".to_owned(),
        };
        rule += &format!(" ({skipped} skipped: {id} {place})");
    }
    Some(rule)
}
