//! Prints to a terminal without letting users' text control it.

use std::io::{self, Write};

/// Prints the result of a command. A reader that has left, such as `head`, is not an error; a full disk is.
pub fn print(text: &str) -> anyhow::Result<()> {
    match writeln!(io::stdout(), "{text}") {
        Err(e) if e.kind() != io::ErrorKind::BrokenPipe => anyhow::bail!("cannot write the output: {e}"),
        _ => Ok(()),
    }
}

/// Whether a terminal would act on the character: control codes, line separators and direction overrides.
pub(crate) fn is_terminal_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes terminal controls and invalid UTF-8.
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
