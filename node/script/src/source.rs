//! The source of a script or function library, with its SHA-1 and the metadata from its `#!` line.

use crate::error::LoadError;
use bytes::Bytes;
use sha1::{Digest, Sha1};
use weir_cluster::functions::{ALLOW_OOM, FLAGS, NO_WRITES};

/// The chunk names that Lua's error messages show for scripts and for functions.
pub(crate) const SCRIPT: &str = "user_script";
pub(crate) const FUNCTION: &str = "user_function";

/// A script whose `#!` line has been parsed, but which has not been compiled.
#[derive(Debug, PartialEq, Eq)]
pub struct Source {
    /// SHA-1 of the text, 40 hex digits. Scripts are called by it.
    pub sha: String,
    /// The text as the client sent it.
    pub text: Bytes,
    /// Whether the script declares the flag `no-writes`.
    pub no_writes: bool,
    /// If the text is a library, the name of the function to call.
    pub function: Option<String>,
    /// The flags of a function or of a script that starts with `#!lua`. `None` for other scripts, which are checked
    /// command by command.
    pub flags: Option<Vec<&'static str>>,
}

impl Source {
    /// Computes the SHA-1 of a script, and parses its `#!` line if it has one.
    ///
    /// # Errors
    /// The error reply for a malformed `#!` line.
    pub fn new(text: Bytes) -> Result<Source, String> {
        let sha = sha1_hex(&text);
        let flags = text.starts_with(b"#!").then(|| shebang_flags(&text)).transpose()?;
        let no_writes = flags.as_ref().is_some_and(|flags| flags.contains(&NO_WRITES));
        Ok(Source { sha, text, no_writes, function: None, flags })
    }

    /// A function of the library with this text.
    pub fn function(library: Bytes, name: String, no_writes: bool) -> Source {
        Source { sha: sha1_hex(&library), text: library, no_writes, function: Some(name), flags: None }
    }

    /// Whether it declares this flag.
    pub fn has_flag(&self, flag: &str) -> bool {
        self.flags.as_ref().is_some_and(|flags| flags.contains(&flag))
    }

    /// Whether it declares flags, and `no-writes` is not among them.
    pub fn declares_writes(&self) -> bool {
        self.flags.is_some() && !self.no_writes
    }

    /// Whether it is refused as a whole while `maxmemory` is exceeded.
    pub fn needs_memory(&self) -> bool {
        self.declares_writes() && !self.has_flag(ALLOW_OOM) && !self.may_guard()
    }

    /// Whether its text names XSETTLE and GUARD. On a full node, only running it then shows whether it commits a job.
    #[doc(hidden)]
    pub fn may_guard(&self) -> bool {
        let names = |word: &[u8]| self.text.windows(word.len()).any(|part| part.eq_ignore_ascii_case(word));
        names(b"xsettle") && names(b"guard")
    }

    /// The name that error messages use: the function's name, or the script's SHA-1.
    pub(crate) fn name(&self) -> &str {
        self.function.as_ref().unwrap_or(&self.sha)
    }

    /// The chunk name that precedes line numbers in error messages.
    pub(crate) fn place(&self) -> &'static str {
        if self.function.is_some() { FUNCTION } else { SCRIPT }
    }

    /// The text that Lua compiles. A `#!` line is left out, except for its newline, so that line numbers stay the
    /// same.
    pub(crate) fn lua(&self) -> &[u8] {
        match self.text.starts_with(b"#!") {
            true => &self.text[self.text.iter().position(|byte| *byte == b'\n').unwrap_or(0)..],
            false => &self.text,
        }
    }
}

fn shebang_flags(text: &[u8]) -> Result<Vec<&'static str>, LoadError> {
    let end = text.iter().position(|byte| *byte == b'\n').ok_or(LoadError::UnterminatedShebang)?;
    let line = String::from_utf8_lossy(&text[..end]).into_owned();
    let mut words = line.split_ascii_whitespace();
    let engine = words.next().unwrap_or_default();
    if engine != "#!lua" {
        return Err(LoadError::UnknownScriptEngine(engine.to_owned()));
    }
    let mut declared = Vec::new();
    for word in words {
        let Some(flags) = word.strip_prefix("flags=") else {
            return Err(LoadError::UnknownShebangOption(word.to_owned()));
        };
        for flag in flags.split(',').filter(|flag| !flag.is_empty()) {
            match FLAGS.into_iter().find(|known| *known == flag) {
                Some(known) if declared.contains(&known) => {}
                Some(known) => declared.push(known),
                None => return Err(LoadError::UnknownFlag(flag.to_owned())),
            }
        }
    }
    Ok(declared)
}

/// Returns the name that a library declares in its `#!` line.
///
/// # Errors
/// The error reply for a missing or malformed `#!` line.
pub fn library_name(text: &[u8]) -> Result<String, String> {
    Ok(parse_library_name(text)?)
}

fn parse_library_name(text: &[u8]) -> Result<String, LoadError> {
    let rest = text.strip_prefix(b"#!").ok_or(LoadError::MissingMetadata)?;
    let end = rest.iter().position(|byte| *byte == b'\n').ok_or(LoadError::UnterminatedMetadata)?;
    let line = String::from_utf8_lossy(&rest[..end]).into_owned();
    let (engine, values) = line.split_once(|c: char| c.is_ascii_whitespace()).unwrap_or((&line, ""));
    let mut name = None;
    for value in values.split_ascii_whitespace() {
        let given = value.split_once('=').filter(|(key, _)| key.eq_ignore_ascii_case("name"));
        let (_, given) = given.ok_or_else(|| LoadError::UnknownMetadata(value.to_owned()))?;
        if name.replace(given.trim_matches('"').to_owned()).is_some() {
            return Err(LoadError::RepeatedName);
        }
    }
    let name = name.ok_or(LoadError::MissingName)?;
    if !is_name(&name) {
        return Err(LoadError::InvalidName);
    }
    match engine.eq_ignore_ascii_case("lua") {
        true => Ok(name),
        false => Err(LoadError::UnknownLibraryEngine(engine.to_owned())),
    }
}

/// Whether `name` is a valid name for a library or a function.
pub(crate) fn is_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

/// SHA-1 as 40 hex digits.
pub fn sha1_hex(text: &[u8]) -> String {
    let digit = |half: u8| char::from_digit(half.into(), 16).unwrap_or('0');
    Sha1::digest(text).iter().flat_map(|byte| [digit(byte >> 4), digit(byte & 15)]).collect()
}
