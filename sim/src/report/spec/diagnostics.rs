//! Errors in a cluster specification, with their line numbers.

use std::{fmt, ops::Range};

use toml::Spanned;

use crate::report::escape;

/// Longer lines are shortened in a message.
const QUOTE_CHARS_MAX: usize = 160;

/// Why a file cannot be used, and where.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SpecError {
    #[error("the [{0}] section is missing; `weir-sim example` prints a complete file")]
    MissingSection(&'static str),
    /// A line is invalid. Both texts are escaped for a terminal.
    #[error("line {number}: {message}\n  | {quote}")]
    Line { number: usize, message: String, quote: String },
    /// A line is invalid, and is not quoted because it may contain a password.
    #[error("line {number}: {message}")]
    SecretLine { number: usize, message: String },
    #[error("{error}\n  in variant {name:?}")]
    InVariant { name: String, error: Box<SpecError> },
}

/// The text of a file, for errors that point into it.
pub(super) struct Source<'a>(pub(super) &'a str);

impl Source<'_> {
    pub(super) fn error(&self, span: &Range<usize>, message: &str) -> SpecError {
        let (number, line) = self.line(span);
        let message = escape::terminal(message);
        if line.contains("requirepass") || line.contains("cluster-secret") {
            return SpecError::SecretLine { number, message };
        }
        let quote: String = line.chars().take(QUOTE_CHARS_MAX).collect();
        SpecError::Line { number, message, quote: escape::terminal(&quote.replace('\t', " ")) }
    }

    /// Rewords an error of the TOML parser and adds a remedy.
    pub(super) fn parse_error(&self, error: &toml::de::Error) -> SpecError {
        let span = error.span().unwrap_or(0..0);
        let mut message = error.message().to_owned();
        for section in ["cluster", "network", "disk", "load"] {
            if message == format!("missing field `{section}`") {
                return SpecError::MissingSection(section);
            }
        }
        for (rust, plain) in [
            ("expected f64", "expected a number"),
            ("expected u32", "expected a whole number, 0 or more"),
            ("expected u64", "expected a whole number, 0 or more"),
            ("expected usize", "expected a whole number, 0 or more"),
            ("unknown variant", "unknown value"),
        ] {
            message = message.replace(rust, plain);
        }
        let remedy = remedy(&message, self.line(&span).1);
        self.error(&span, &format!("{message}{remedy}"))
    }

    fn line(&self, span: &Range<usize>) -> (usize, &str) {
        let index = self.0.bytes().take(span.start).filter(|byte| *byte == b'\n').count();
        (index + 1, self.0.lines().nth(index).unwrap_or_default())
    }

    /// The value, if it is within `from..=to`.
    pub(super) fn within<T>(&self, value: &Spanned<T>, name: &str, from: T, to: T) -> Result<T, SpecError>
    where
        T: PartialOrd + Copy + fmt::Display,
    {
        let number = *value.get_ref();
        if number >= from && number <= to {
            return Ok(number);
        }
        Err(self.error(&value.span(), &format!("{name} = {number}: must be between {from} and {to}")))
    }

    /// As [`Self::within`], for a value that may be absent.
    pub(super) fn optional<T>(
        &self,
        value: &Option<Spanned<T>>,
        name: &str,
        from: T,
        to: T,
    ) -> Result<Option<T>, SpecError>
    where
        T: PartialOrd + Copy + fmt::Display,
    {
        value.as_ref().map(|value| self.within(value, name, from, to)).transpose()
    }
}

/// Advice for common mistakes, or nothing.
fn remedy(message: &str, line: &str) -> &'static str {
    let code = line.split('#').next().unwrap_or_default().trim();
    let value = code.split_once('=').map_or("", |(_, value)| value.trim());
    let number = value.trim_matches(['"', '\'']);
    if code.contains(['\u{a0}', '\u{200b}', '\u{feff}', '“', '”', '‘', '’', '–', '−']) {
        "; replace typographic quotes, dashes and invisible spaces with plain ones"
    } else if line.contains('\r') {
        "; save the file with LF or CRLF line endings"
    } else if code.starts_with("```") {
        "; remove the Markdown fence"
    } else if message.starts_with("missing field") {
        "; add it to this table"
    } else if message.starts_with("unknown") {
        ""
    } else if message.contains("expected a sequence") && code.starts_with('[') {
        "; write the header with double brackets, such as [[fault]]"
    } else if message.starts_with("duplicate key") {
        "; remove one of the two, or start a new [[fault]], [[event]] or [[variant]] before it"
    } else if number.starts_with(|c: char| c.is_ascii_digit() || c == '.') && value.parse::<f64>().is_err() {
        "; write a number such as 1500 or 0.5, without quotes, commas or a unit"
    } else if value.starts_with(char::is_alphabetic) {
        "; put text in double quotes"
    } else if value.is_empty() && !code.starts_with(['[', '{']) {
        "; write `key = value`, and start comments with #"
    } else {
        ""
    }
}
