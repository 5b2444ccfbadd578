//! Prints to a terminal without letting users' text control it.

use std::fmt;
use std::io::{self, IsTerminal, Write};
use weir_stream::Database;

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
    match writeln!(io::stdout(), "{text}") {
        Err(e) if e.kind() != io::ErrorKind::BrokenPipe => anyhow::bail!("cannot write the output: {e}"),
        _ => Ok(()),
    }
}

/// Prints a JSON document on one line.
pub(crate) fn print_json(value: &impl serde::Serialize) -> anyhow::Result<()> {
    // `serde_json` escapes only the control characters below U+0020.
    let escape = |c| if is_terminal_control(c) { format!("\\u{:04x}", c as u32) } else { c.to_string() };
    print(&serde_json::to_string(value)?.chars().map(escape).collect::<String>())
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

/// Whether a terminal would act on the character: control codes, line separators and direction overrides.
fn is_terminal_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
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

/// Escapes terminal controls, including newlines, and invalid UTF-8. Errors pass through it, so each must be one line.
pub fn printable(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match is_terminal_control(c) {
                true => text.extend(c.to_string().as_bytes().escape_ascii().map(char::from)),
                false => text.push(c),
            }
        }
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    text
}
