//! Reads files and standard input, in the encodings that editors and shells write.

use crate::terminal::{note, printable};
use std::io::{self, IsTerminal, Read};

/// The path that stands for standard input.
pub(super) const STDIN: &str = "-";
/// The input is held in memory, so that all of it is checked before anything is published.
const BYTES_MAX: u64 = 512 << 20;
const BOM: char = '\u{feff}';

#[derive(Debug, thiserror::Error)]
pub(super) enum InputError {
    #[error("cannot read {name}: {cause}")]
    Unreadable { name: String, cause: io::Error },
    #[error("{name} is larger than {} MiB: split it", BYTES_MAX >> 20)]
    TooLarge { name: String },
    #[error("{name} is not UTF-8 text, at line {line}: save it as UTF-8, or convert it with iconv")]
    Encoding { name: String, line: usize },
}

/// The name of `path` in messages.
pub(super) fn name(path: &str) -> String {
    if path == STDIN { "standard input".to_owned() } else { printable(path.as_bytes()) }
}

/// The bytes of a file. Unless `is_raw`, text with a byte order mark becomes plain UTF-8.
pub(super) fn value(path: &str, is_raw: bool) -> Result<Vec<u8>, InputError> {
    let bytes = read(path)?;
    if !is_raw && let Some(text) = after_bom(&bytes) {
        note(&format!(
            "Note: {} starts with a byte order mark, and is stored as UTF-8 without it. Pass --raw to keep its bytes.",
            name(path)
        ));
        return Ok(text.into_bytes());
    }
    Ok(bytes)
}

/// The text of a file, with `\n` as its line end and without byte order marks, of which joined files have several.
pub(super) fn text(path: &str) -> Result<String, InputError> {
    let bytes = read(path)?;
    let invalid = |valid: &[u8]| InputError::Encoding {
        name: name(path),
        line: valid.split(|byte| *byte == b'\n').count(),
    };
    let text = match after_bom(&bytes) {
        Some(text) => text,
        None => String::from_utf8(bytes)
            .map_err(|error| invalid(&error.as_bytes()[..error.utf8_error().valid_up_to()]))?,
    };
    // UTF-16 without a mark can be valid UTF-8.
    if let Some((before, _)) = text.split_once('\0') {
        return Err(invalid(before.as_bytes()));
    }
    let mut clean = String::with_capacity(text.len());
    // The `copy` command of Windows ends a file with Ctrl-Z.
    for line in text.trim_end_matches('\x1a').lines().flat_map(|line| line.split('\r')) {
        clean.extend([line.trim_start_matches(BOM), "\n"]);
    }
    Ok(clean)
}

#[expect(clippy::disallowed_types, reason = "the path may be a pipe, which weir_env::Disk cannot read")]
fn read(path: &str) -> Result<Vec<u8>, InputError> {
    if path == STDIN && io::stdin().is_terminal() {
        note("Reading standard input: end it with Ctrl-D.");
    }
    let mut bytes = Vec::new();
    let result = match path {
        STDIN => io::stdin().take(BYTES_MAX + 1).read_to_end(&mut bytes),
        _ => std::fs::File::open(path).and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut bytes)),
    };
    match result {
        Err(cause) => Err(InputError::Unreadable { name: name(path), cause }),
        Ok(length) if length as u64 > BYTES_MAX => Err(InputError::TooLarge { name: name(path) }),
        Ok(_) => Ok(bytes),
    }
}

/// `None` unless `bytes` is a byte order mark, followed by text in its encoding.
fn after_bom(bytes: &[u8]) -> Option<String> {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| match rest.as_chunks() {
        (units, []) => {
            char::decode_utf16(units.iter().copied().map(unit)).collect::<Result<String, _>>().ok()
        }
        _ => None,
    };
    let text = match bytes {
        [0xef, 0xbb, 0xbf, rest @ ..] => String::from_utf8(rest.to_vec()).ok(),
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => None,
    };
    text.filter(|text| !text.contains('\0'))
}
