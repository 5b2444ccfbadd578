//! Decodes JSON into Lua values.

use super::ARRAY_METATABLE;
use crate::api::json_config::Config;
use crate::budget::{self, STEP};
use mlua::{Error, Lua, LuaString, Result, Table, Value};

/// Reads one value.
pub(super) fn read(lua: &Lua, text: &[u8], config: &Config) -> Result<Value> {
    budget::spend(text.len())?;
    let array_metatable =
        config.mark_arrays.then(|| lua.named_registry_value(ARRAY_METATABLE)).transpose()?;
    let mut reader =
        Reader { lua, text, at: 0, invalid_numbers: config.decode_invalid_numbers, array_metatable };
    let value = reader.value(config.decode_depth_max)?;
    match reader.token() {
        (Token::End, _) => Ok(value),
        other => Err(unexpected("the end", &other)),
    }
}

struct Reader<'a> {
    lua: &'a Lua,
    text: &'a [u8],
    at: usize,
    invalid_numbers: bool,
    array_metatable: Option<Table>,
}

/// An array, or an object with the key whose value comes next.
struct Open {
    table: Table,
    key: Option<LuaString>,
}

#[derive(Debug, PartialEq)]
enum Token {
    Mark(u8),
    String(Vec<u8>),
    Number(f64),
    Boolean(bool),
    Null,
    End,
    Bad(TokenError),
}

/// Why the text has no valid token at some position.
#[derive(Debug, Clone, Copy, PartialEq)]
enum TokenError {
    UnknownWord,
    InvalidNumber,
    UnterminatedString,
    InvalidEscape,
    InvalidUnicodeEscape,
}

/// A token with its position, counted from 1.
type At = (Token, usize);

fn unexpected(wanted: &str, (found, at): &At) -> Error {
    let found = match found {
        Token::Mark(b'{') => "T_OBJ_BEGIN",
        Token::Mark(b'}') => "T_OBJ_END",
        Token::Mark(b'[') => "T_ARR_BEGIN",
        Token::Mark(b']') => "T_ARR_END",
        Token::Mark(b':') => "T_COLON",
        Token::Mark(_) => "T_COMMA",
        Token::String(_) => "T_STRING",
        Token::Number(_) => "T_NUMBER",
        Token::Boolean(_) => "T_BOOLEAN",
        Token::Null => "T_NULL",
        Token::End => "T_END",
        Token::Bad(TokenError::UnknownWord) => "invalid token",
        Token::Bad(TokenError::InvalidNumber) => "invalid number",
        Token::Bad(TokenError::UnterminatedString) => "unexpected end of string",
        Token::Bad(TokenError::InvalidEscape) => "invalid escape code",
        Token::Bad(TokenError::InvalidUnicodeEscape) => "invalid unicode escape code",
    };
    Error::runtime(format!("Expected {wanted} but found {found} at character {at}"))
}

impl Reader<'_> {
    fn token(&mut self) -> At {
        while let Some(b' ' | b'\t' | b'\n' | b'\r') = self.text.get(self.at) {
            self.at += 1;
        }
        let start = self.at;
        let at = start + 1;
        let Some(&byte) = self.text.get(start) else { return (Token::End, at) };
        match byte {
            b'{' | b'}' | b'[' | b']' | b':' | b',' => {
                self.at += 1;
                (Token::Mark(byte), at)
            }
            b'"' => match self.string() {
                Ok(text) => (Token::String(text), at),
                Err((why, place)) => (Token::Bad(why), place + 1),
            },
            b'-' | b'0'..=b'9' if !self.invalid_numbers && is_invalid_number(&self.text[start..]) => {
                (Token::Bad(TokenError::InvalidNumber), at)
            }
            b'-' | b'0'..=b'9' => self.number_token(at),
            b'+' | b'i' | b'I' | b'n' | b'N'
                if self.invalid_numbers && is_invalid_number(&self.text[start..]) =>
            {
                self.number_token(at)
            }
            _ => (self.word(), at),
        }
    }

    fn word(&mut self) -> Token {
        for (word, token) in
            [("true", Token::Boolean(true)), ("false", Token::Boolean(false)), ("null", Token::Null)]
        {
            if self.text[self.at..].starts_with(word.as_bytes()) {
                self.at += word.len();
                return token;
            }
        }
        Token::Bad(TokenError::UnknownWord)
    }

    fn number_token(&mut self, at: usize) -> At {
        (self.number().map_or(Token::Bad(TokenError::InvalidNumber), Token::Number), at)
    }

    /// As lenient as `strtod` with what comes first.
    fn number(&mut self) -> Option<f64> {
        let rest = &self.text[self.at..];
        let (sign, digits) = match rest {
            [b'-', digits @ ..] => (-1.0, digits),
            [b'+', digits @ ..] | digits => (1.0, digits),
        };
        for (word, number) in [("infinity", f64::INFINITY), ("inf", f64::INFINITY), ("nan", f64::NAN)] {
            if starts_with_word(digits, word) {
                self.at = self.text.len() - digits.len() + word.len();
                return Some(number.copysign(sign));
            }
        }
        if matches!(digits.first(), Some(b'+' | b'-')) {
            return None;
        }
        if let Some(hex) = digits.strip_prefix(b"0x").or_else(|| digits.strip_prefix(b"0X")) {
            let len = hex.iter().take_while(|byte| byte.is_ascii_hexdigit()).count();
            let value = hex[..len]
                .iter()
                .fold(0.0, |all, byte| all * 16.0 + f64::from(hex_digit(*byte).unwrap_or(0)));
            self.at = self.text.len() - hex.len() + len;
            return (len > 0).then_some(sign * value);
        }
        let is_part = |byte: &&u8| byte.is_ascii_digit() || matches!(byte, b'.' | b'e' | b'E' | b'+' | b'-');
        let mut len = digits.iter().take_while(is_part).count();
        while len > 0 {
            budget::spend(len).ok()?;
            let number = std::str::from_utf8(&digits[..len]).ok().and_then(|text| text.parse::<f64>().ok());
            if let Some(number) = number {
                self.at = self.text.len() - digits.len() + len;
                return Some(sign * number);
            }
            len -= 1;
        }
        None
    }

    /// Reads a string, starting at its opening quote. An error includes its position.
    fn string(&mut self) -> std::result::Result<Vec<u8>, (TokenError, usize)> {
        let mut out = Vec::new();
        self.at += 1;
        loop {
            let start = self.at;
            let byte = *self.text.get(start).ok_or((TokenError::UnterminatedString, start))?;
            self.at += 1;
            match byte {
                b'"' => return Ok(out),
                b'\\' => {
                    let bad = (TokenError::InvalidEscape, start);
                    let escaped = *self.text.get(self.at).ok_or(bad)?;
                    self.at += 1;
                    out.push(match escaped {
                        b'"' | b'\\' | b'/' => escaped,
                        b'b' => 8,
                        b't' => b'\t',
                        b'n' => b'\n',
                        b'f' => 12,
                        b'r' => b'\r',
                        b'u' => {
                            let letter = self.unicode().ok_or((TokenError::InvalidUnicodeEscape, start))?;
                            out.extend(letter.encode_utf8(&mut [0; 4]).as_bytes());
                            continue;
                        }
                        _ => return Err(bad),
                    });
                }
                byte => out.push(byte),
            }
        }
    }

    /// Reads the digits after `\u`. A surrogate pair takes two such escapes.
    fn unicode(&mut self) -> Option<char> {
        let first = self.four_digits()?;
        if !(0xd800..0xdc00).contains(&first) {
            return char::from_u32(first);
        }
        self.at += self.text[self.at..].starts_with(b"\\u").then_some(2)?;
        let second = self.four_digits()?.checked_sub(0xdc00).filter(|low| *low < 0x400)?;
        char::from_u32(0x10000 + ((first - 0xd800) << 10) + second)
    }

    fn four_digits(&mut self) -> Option<u32> {
        let digits = self.text.get(self.at..self.at + 4)?;
        self.at += 4;
        digits.iter().try_fold(0, |all, byte| Some(all << 4 | u32::from(hex_digit(*byte)?)))
    }

    /// Reads a value and everything nested in it. It uses an explicit stack instead of recursion, because a thread's
    /// stack is small.
    fn value(&mut self, depth_max: usize) -> Result<Value> {
        let mut open: Vec<Open> = Vec::new();
        loop {
            budget::spend(4 * STEP)?;
            let (token, at) = self.token();
            let mut value = match token {
                Token::String(text) => Value::String(self.lua.create_string(text)?),
                Token::Number(number) => Value::Number(number),
                Token::Boolean(yes) => Value::Boolean(yes),
                Token::Null => Value::NULL,
                Token::Mark(b'[' | b'{') => {
                    let depth = open.len() + 1;
                    if depth > depth_max {
                        return Err(Error::runtime(format!(
                            "Found too many nested data structures ({depth}) at character {at}"
                        )));
                    }
                    let table = self.lua.create_table()?;
                    if token == Token::Mark(b'[') && self.array_metatable.is_some() {
                        table.set_metatable(self.array_metatable.clone())?;
                    }
                    let (before, next) = (self.at, self.token());
                    match (token, next) {
                        (Token::Mark(b'['), (Token::Mark(b']'), _))
                        | (Token::Mark(b'{'), (Token::Mark(b'}'), _)) => Value::Table(table),
                        (Token::Mark(b'['), _) => {
                            self.at = before;
                            open.push(Open { table, key: None });
                            continue;
                        }
                        (_, next) => {
                            open.push(Open { table, key: Some(self.key(next)?) });
                            continue;
                        }
                    }
                }
                other => return Err(unexpected("value", &(other, at))),
            };
            // The value is complete. Add it to the innermost open table, and close each table that ends here.
            loop {
                let Some(Open { table, key }) = open.last_mut() else { return Ok(value) };
                match key {
                    Some(key) => table.raw_set(&*key, value)?,
                    None => table.raw_push(value)?,
                }
                match (key, self.token()) {
                    (None, (Token::Mark(b','), _)) => break,
                    (Some(key), (Token::Mark(b','), _)) => {
                        let next = self.token();
                        *key = self.key(next)?;
                        break;
                    }
                    (None, (Token::Mark(b']'), _)) | (Some(_), (Token::Mark(b'}'), _)) => {
                        value = Value::Table(table.clone());
                        open.pop();
                    }
                    (None, other) => return Err(unexpected("comma or array end", &other)),
                    (Some(_), other) => return Err(unexpected("comma or object end", &other)),
                }
            }
        }
    }

    /// A key and its colon.
    fn key(&mut self, token: At) -> Result<LuaString> {
        let (Token::String(key), _) = token else { return Err(unexpected("object key string", &token)) };
        match self.token() {
            (Token::Mark(b':'), _) => self.lua.create_string(key),
            other => Err(unexpected("colon", &other)),
        }
    }
}

/// Whether the text starts with a number that `strtod` reads but JSON does not allow.
fn is_invalid_number(text: &[u8]) -> bool {
    match text.strip_prefix(b"-").unwrap_or(text) {
        [b'0', b'x' | b'X' | b'0'..=b'9', ..] => true,
        rest => text.starts_with(b"+") || starts_with_word(rest, "inf") || starts_with_word(rest, "nan"),
    }
}

fn starts_with_word(text: &[u8], word: &str) -> bool {
    text.get(..word.len()).is_some_and(|start| start.eq_ignore_ascii_case(word.as_bytes()))
}

fn hex_digit(byte: u8) -> Option<u8> {
    char::from(byte).to_digit(16).and_then(|digit| u8::try_from(digit).ok())
}
