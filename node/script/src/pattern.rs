//! Lua 5.1 patterns (reference manual, section 5.4.1), with every step charged to the script's budget.
//!
//! The interpreter's own matcher cannot be interrupted and recurses without a limit. No type here has a destructor,
//! as [`super::native`] requires.

use crate::budget::{self, Reason, Stopped};
use std::ops::Range;

const CAPTURES_MAX: usize = 32;
/// Quantifiers and parentheses that may wait for backtracking at one time.
const DEPTH_MAX: usize = 1000;
/// Work of trying one item at one position.
const ITEM_WORK: usize = 8;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Error {
    /// An ordinary Lua error with this text.
    Invalid(&'static str),
    Stopped,
}

impl From<Stopped> for Error {
    fn from(_: Stopped) -> Error {
        Error::Stopped
    }
}

type Result<T> = std::result::Result<T, Error>;

/// Offsets into the subject.
#[derive(Clone, Copy)]
pub(crate) enum Capture {
    Open(usize),
    Text(usize, usize),
    Position(usize),
}

pub(crate) struct Matcher<'a> {
    pub(crate) subject: &'a [u8],
    pattern: &'a [u8],
    pub(crate) anchored: bool,
    captures: [Capture; CAPTURES_MAX],
    count: usize,
}

impl<'a> Matcher<'a> {
    /// A leading `^` is an anchor if `may_anchor`, and a literal otherwise.
    pub(crate) fn new(subject: &'a [u8], pattern: &'a [u8], may_anchor: bool) -> Result<Self> {
        budget::spend(pattern.len())?;
        let anchored = may_anchor && pattern.starts_with(b"^");
        let pattern = &before_nul(pattern)[usize::from(anchored)..];
        Ok(Matcher { subject, pattern, anchored, captures: [Capture::Open(0); CAPTURES_MAX], count: 0 })
    }

    /// The first match that starts at or after `from`.
    pub(crate) fn find(&mut self, from: usize) -> Result<Option<Range<usize>>> {
        let last = if self.anchored { from } else { self.subject.len() };
        for start in from..=last {
            self.count = 0;
            if let Some(end) = self.advance(start, self.pattern, 0)? {
                return Ok(Some(start..end));
            }
        }
        Ok(None)
    }

    /// Captures of the last match.
    pub(crate) fn captures(&self) -> &[Capture] {
        &self.captures[..self.count]
    }

    /// Matches `pattern` exactly at `at` and returns where the match ends.
    fn advance(&mut self, mut at: usize, mut pattern: &[u8], depth: usize) -> Result<Option<usize>> {
        if depth > DEPTH_MAX {
            return Err(budget::stop(Reason::NESTING).into());
        }
        loop {
            budget::spend(ITEM_WORK)?;
            let ahead = &self.subject[at..];
            let (consumed, rest) = match pattern {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok(ahead.is_empty().then_some(at)),
                [b'(', b')', rest @ ..] => return self.open(Capture::Position(at), at, rest, depth),
                [b'(', rest @ ..] => return self.open(Capture::Open(at), at, rest, depth),
                [b')', rest @ ..] => return self.close(at, rest, depth),
                [b'%', b'b', open, close, rest @ ..] => (balanced(ahead, *open, *close)?, rest),
                [b'%', b'b', ..] => return Err(Error::Invalid("unbalanced pattern")),
                [b'%', b'f', b'[', ..] => {
                    let (class, rest) = Class::parse(&pattern[2..])?;
                    let inside = |byte: Option<&u8>| class.contains(byte.copied().unwrap_or(0));
                    ((!inside(self.subject[..at].last()) && inside(ahead.first())).then_some(0), rest)
                }
                [b'%', b'f', ..] => return Err(Error::Invalid("missing '[' after '%f' in pattern")),
                [b'%', digit @ b'0'..=b'9', rest @ ..] => (self.back_reference(*digit, ahead)?, rest),
                _ => match Class::parse(pattern)? {
                    (class, [quantifier @ (b'?' | b'*' | b'+' | b'-'), rest @ ..]) => {
                        return self.repeat(class, *quantifier, at, rest, depth);
                    }
                    (class, rest) => {
                        (ahead.first().is_some_and(|byte| class.contains(*byte)).then_some(1), rest)
                    }
                },
            };
            let Some(consumed) = consumed else { return Ok(None) };
            (at, pattern) = (at + consumed, rest);
        }
    }

    fn repeat(
        &mut self,
        class: Class<'_>,
        quantifier: u8,
        at: usize,
        rest: &[u8],
        depth: usize,
    ) -> Result<Option<usize>> {
        let lazy = quantifier == b'-';
        let limit = if quantifier == b'?' { self.subject.len().min(at + 1) } else { self.subject.len() };
        let mut end = at;
        loop {
            if lazy && let Some(found) = self.advance(end, rest, depth + 1)? {
                return Ok(Some(found));
            }
            if end == limit || !class.contains(self.subject[end]) {
                break;
            }
            budget::spend(if let Class::Set { members, .. } = class { members.len() } else { 1 })?;
            end += 1;
        }
        if !lazy {
            for next in (at + usize::from(quantifier == b'+')..=end).rev() {
                if let Some(found) = self.advance(next, rest, depth + 1)? {
                    return Ok(Some(found));
                }
            }
        }
        Ok(None)
    }

    fn open(&mut self, capture: Capture, at: usize, rest: &[u8], depth: usize) -> Result<Option<usize>> {
        *self.captures.get_mut(self.count).ok_or(Error::Invalid("too many captures"))? = capture;
        self.count += 1;
        let found = self.advance(at, rest, depth + 1)?;
        self.count -= usize::from(found.is_none());
        Ok(found)
    }

    fn close(&mut self, at: usize, rest: &[u8], depth: usize) -> Result<Option<usize>> {
        for index in (0..self.count).rev() {
            let Capture::Open(start) = self.captures[index] else { continue };
            self.captures[index] = Capture::Text(start, at);
            let found = self.advance(at, rest, depth + 1)?;
            if found.is_none() {
                self.captures[index] = Capture::Open(start);
            }
            return Ok(found);
        }
        Err(Error::Invalid("invalid pattern capture"))
    }

    fn back_reference(&self, digit: u8, ahead: &[u8]) -> Result<Option<usize>> {
        match self.captures().get(usize::from(digit.wrapping_sub(b'1'))) {
            Some(&Capture::Text(start, end)) => {
                Ok(starts_with(ahead, &self.subject[start..end])?.then_some(end - start))
            }
            Some(Capture::Position(_)) => Ok(None),
            Some(Capture::Open(_)) | None => Err(Error::Invalid("invalid capture index")),
        }
    }
}

/// Whether `string.find` treats the pattern as plain text.
pub(crate) fn is_plain(pattern: &[u8]) -> Result<bool> {
    budget::spend(pattern.len())?;
    Ok(!before_nul(pattern).iter().any(|byte| b"^$*+?.([%-".contains(byte)))
}

/// The first occurrence of `needle` at or after `from`.
pub(crate) fn find_plain(subject: &[u8], needle: &[u8], from: usize) -> Result<Option<Range<usize>>> {
    let Some(first) = needle.first() else { return Ok(Some(from..from)) };
    const BLOCK: usize = 256;
    for (number, block) in subject[from..].chunks(BLOCK).enumerate() {
        budget::spend(budget::STEP)?;
        if !block.contains(first) {
            continue;
        }
        for (byte, at) in block.iter().zip(from + number * BLOCK..) {
            if byte == first && starts_with(&subject[at..], needle)? {
                return Ok(Some(at..at + needle.len()));
            }
        }
    }
    Ok(None)
}

fn starts_with(text: &[u8], prefix: &[u8]) -> Result<bool> {
    let common = text.iter().zip(prefix).take_while(|(a, b)| a == b).count();
    budget::spend(common)?;
    Ok(common == prefix.len())
}

/// A Lua 5.1 pattern ends at its first zero byte.
fn before_nul(pattern: &[u8]) -> &[u8] {
    pattern.split(|byte| *byte == 0).next().unwrap_or(pattern)
}

/// `%b`: the length of the balanced text that `text` starts with.
fn balanced(text: &[u8], open: u8, close: u8) -> Result<Option<usize>> {
    let Some(inner) = text.strip_prefix(&[open]) else { return Ok(None) };
    let mut depth = 1usize;
    let end = inner.iter().position(|byte| {
        depth = if *byte == close { depth - 1 } else { depth + usize::from(*byte == open) };
        depth == 0
    });
    budget::spend(end.unwrap_or(inner.len()))?;
    Ok(end.map(|end| end + 2))
}

/// A pattern item that matches one byte.
#[derive(Clone, Copy)]
enum Class<'a> {
    Any,
    Literal(u8),
    Escape(u8),
    /// `members` includes the closing bracket.
    Set {
        members: &'a [u8],
        negated: bool,
    },
}

impl<'a> Class<'a> {
    /// Splits off the first item of a pattern.
    #[inline]
    fn parse(pattern: &'a [u8]) -> Result<(Self, &'a [u8])> {
        match pattern {
            [] | [b'%'] => Err(Error::Invalid("malformed pattern (ends with '%')")),
            [b'%', name, rest @ ..] => Ok((Class::Escape(*name), rest)),
            [b'.', rest @ ..] => Ok((Class::Any, rest)),
            [b'[', b'^', rest @ ..] => Self::parse_set(rest, true),
            [b'[', rest @ ..] => Self::parse_set(rest, false),
            [byte, rest @ ..] => Ok((Class::Literal(*byte), rest)),
        }
    }

    fn parse_set(text: &'a [u8], negated: bool) -> Result<(Self, &'a [u8])> {
        let mut len = 0;
        loop {
            len += match text.get(len) {
                None => return Err(Error::Invalid("malformed pattern (missing ']')")),
                Some(b']') if len > 0 => break,
                Some(b'%') => 2,
                Some(_) => 1,
            };
        }
        budget::spend(len)?;
        let (members, rest) = text.split_at(len + 1);
        Ok((Class::Set { members, negated }, rest))
    }

    #[inline]
    fn contains(self, byte: u8) -> bool {
        match self {
            Class::Any => true,
            Class::Literal(literal) => literal == byte,
            Class::Escape(name) => escape_contains(name, byte),
            Class::Set { mut members, negated } => loop {
                let (found, len) = match *members {
                    [] | [_] => return negated,
                    [b'%', name, ..] => (escape_contains(name, byte), 2),
                    [low, b'-', high, _, ..] => ((low..=high).contains(&byte), 3),
                    [member, ..] => (member == byte, 1),
                };
                if found {
                    return !negated;
                }
                members = &members[len..];
            },
        }
    }
}

/// `%a`, `%D`, `%.` and similar, in the C locale.
fn escape_contains(name: u8, byte: u8) -> bool {
    let found = match name.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return name == byte,
    };
    found != name.is_ascii_uppercase()
}
