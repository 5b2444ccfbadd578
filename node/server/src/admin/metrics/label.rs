//! Converts names that clients choose, such as stream keys, into label values.
//!
//! Every printable UTF-8 name stands for itself, so no escape sequence is free to mark a binary name. A name that had to be
//! escaped or shortened gets a second label with its hash instead, which keeps its series distinct.

use super::page::{Labels, is_safe};
use sha2::{Digest, Sha256};
use std::fmt::Display;
use weir_admin::Name;

/// The longest name that is shown in full.
const NAME_BYTES_MAX: usize = 512;
/// How much of a longer name is shown.
const PREFIX_BYTES: usize = 128;
const HASH_BYTES: usize = 16;

/// The label or labels for one name.
pub(super) struct NameLabel {
    label: &'static str,
    text: String,
    /// The name of the second label, and its value.
    hash: Option<(String, String)>,
}

impl NameLabel {
    pub(super) fn new(label: &'static str, name: &[u8]) -> Self {
        let text = if name.len() > NAME_BYTES_MAX {
            format!("{}...", Name::from(&name[..PREFIX_BYTES]))
        } else if let Ok(text) = str::from_utf8(name)
            && is_safe(text)
        {
            return NameLabel { label, text: text.to_owned(), hash: None };
        } else {
            Name::from(name).to_string()
        };
        let hash = Sha256::digest(name)[..HASH_BYTES].iter().map(|byte| format!("{byte:02x}")).collect();
        NameLabel { label, text, hash: Some((format!("{label}_hash"), hash)) }
    }

    /// `outer`, followed by this name's labels.
    pub(super) fn after<'a>(&'a self, outer: &Labels<'a>) -> Vec<(&'a str, &'a dyn Display)> {
        let mut labels = outer.to_vec();
        labels.push((self.label, &self.text));
        if let Some((label, hash)) = &self.hash {
            labels.push((label.as_str(), hash));
        }
        labels
    }
}
