//! Prints to a terminal without letting users' text control it.

use std::fmt;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;
use weir_admin::is_terminal_control;
use weir_stream::Database;

pub use weir_admin::printable;

/// Longer keys are cut short.
const NAME_BYTES_MAX: usize = 200;

/// The error of a command that has printed its result, and only has to exit with 1.
#[derive(Debug)]
pub(crate) struct CheckFailed(pub(crate) &'static str);

impl fmt::Display for CheckFailed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

impl std::error::Error for CheckFailed {}

/// Prints the result of a command. A reader that has left, such as `head`, is not an error; a full disk is.
pub fn print(text: &str) -> anyhow::Result<()> {
    try_print(text).map(drop)
}

/// As [`print()`], and returns whether the reader is still there.
pub(crate) fn try_print(text: &str) -> anyhow::Result<bool> {
    match writeln!(io::stdout(), "{text}") {
        Err(e) if e.kind() != io::ErrorKind::BrokenPipe => anyhow::bail!("cannot write the output: {e}"),
        written => Ok(written.is_ok()),
    }
}

/// Returns once standard output is a pipe without a reader, even if nothing is written.
pub(crate) async fn output_closed() {
    // The unchecked constructor leaves writes blocking. It fails for a regular file, which cannot be polled.
    if let Ok(output) = io::stdout().as_fd().try_clone_to_owned().and_then(Sender::from_owned_fd_unchecked)
        && output.ready(Interest::ERROR).await.is_ok()
    {
        return;
    }
    std::future::pending().await
}

/// Prints a JSON document on one line.
pub(crate) fn print_json(value: &impl serde::Serialize) -> anyhow::Result<()> {
    print(&json_line(value)?)
}

/// A JSON document on one line, with terminal controls escaped.
pub(crate) fn json_line(value: &impl serde::Serialize) -> anyhow::Result<String> {
    let mut line = String::new();
    for c in serde_json::to_string(value)?.chars() {
        // `serde_json` escapes only the control characters below U+0020.
        match is_terminal_control(c) {
            true => line.push_str(&format!("\\u{:04x}", c as u32)),
            false => line.push(c),
        }
    }
    Ok(line)
}

/// Prints to standard error. A failure to do so does not interrupt the command.
pub(crate) fn note(text: &str) {
    let text = if console::colors_enabled_stderr() { text.into() } else { console::strip_ansi_codes(text) };
    let _ = writeln!(io::stderr(), "{text}");
}

/// Asks the operator, unless `yes` is set. Fails if the answer is no, or if there is no terminal to ask on.
pub(crate) fn confirm(question: &str, yes: bool) -> anyhow::Result<()> {
    if yes {
        return Ok(());
    }
    anyhow::ensure!(
        io::stdin().is_terminal() && io::stderr().is_terminal(),
        "nothing was changed: there is no terminal to confirm on, so pass --yes"
    );
    write!(io::stderr(), "{question} [y/N] ")?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    anyhow::ensure!(matches!(&*answer.trim().to_lowercase(), "y" | "yes"), "cancelled: nothing was changed");
    Ok(())
}

/// Returns `None` after Ctrl-C. From then on Ctrl-C no longer ends the process, so this must be a command's last wait.
pub(crate) async fn unless_interrupted<T>(work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        Ok(()) = tokio::signal::ctrl_c() => None,
        result = work => Some(result),
    }
}

/// A key for a terminal: cut short if it is long, and `""` if it is empty.
pub(crate) fn key_name(key: &[u8]) -> String {
    match key.split_at_checked(NAME_BYTES_MAX) {
        Some((start, [_, ..])) => format!("{}...", printable(start)),
        _ if key.is_empty() => "\"\"".to_owned(),
        _ => printable(key),
    }
}

/// As [`key_name`], followed by the database unless that is 0.
pub(crate) fn key_name_in(database: Database, key: &[u8]) -> String {
    match database {
        Database::ZERO => key_name(key),
        _ => format!("{} in database {database}", key_name(key)),
    }
}

/// The first line of an error text that is not blank, for a table.
pub(crate) fn first_line(text: &[u8]) -> String {
    printable(text.trim_ascii().split(|byte| matches!(byte, b'\r' | b'\n')).next().unwrap_or_default())
}

/// Such as `90 s` or `5 min`, rounded down.
pub(crate) fn rough_duration(time: Duration) -> String {
    match time.as_secs() {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", seconds / 60),
        seconds @ 7200..172_800 => format!("{} h", seconds / 3600),
        seconds => format!("{} days", seconds / 86_400),
    }
}
