//! The `notify-keyspace-events` setting.

use crate::error::EventClassError;
use serde::Deserialize;
use weir_stream::EventClass;

/// The event classes that can be selected, in display order. Those without an [`EventClass`] are accepted but never
/// produce events, because Weir has no eviction, modules or arrays.
const CLASSES: [(char, Option<EventClass>); 14] = [
    ('g', Some(EventClass::Generic)),
    ('$', Some(EventClass::String)),
    ('l', Some(EventClass::List)),
    ('s', Some(EventClass::Set)),
    ('h', Some(EventClass::Hash)),
    ('z', Some(EventClass::SortedSet)),
    ('x', Some(EventClass::Expired)),
    ('e', None),
    ('t', Some(EventClass::Stream)),
    ('d', None),
    ('a', None),
    ('n', Some(EventClass::New)),
    ('o', Some(EventClass::Overwritten)),
    ('c', Some(EventClass::TypeChanged)),
];
/// `K`: a channel for each key.
const BY_KEY: u32 = 1 << CLASSES.len();
/// `E`: a channel for each event.
const BY_EVENT: u32 = BY_KEY << 1;
/// `A`: the classes before `n`.
const ALL: u32 = (1 << 11) - 1;
/// The letters of the classes that Redis has and Weir does not support.
const ABSENT: &str = "mSTIV";

/// The event classes and channels for which notifications are published, as a bit set.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Chosen(pub u32);

impl Chosen {
    /// Whether events of this class are published.
    pub fn includes(self, class: EventClass) -> bool {
        CLASSES.iter().position(|(_, known)| *known == Some(class)).is_some_and(|at| self.0 & 1 << at != 0)
    }

    /// Whether events go to the channel of their key (`K`).
    pub fn by_key(self) -> bool {
        self.0 & BY_KEY != 0
    }

    /// Whether events go to the channel of their name (`E`).
    pub fn by_event(self) -> bool {
        self.0 & BY_EVENT != 0
    }

    /// Parses the letters of the setting.
    pub(crate) fn parse(text: &str) -> Result<Chosen, EventClassError> {
        let mut bits = 0;
        for letter in text.chars() {
            bits |= match letter {
                'A' => ALL,
                'K' => BY_KEY,
                'E' => BY_EVENT,
                _ => match CLASSES.iter().position(|(known, _)| *known == letter) {
                    Some(at) => 1 << at,
                    None if ABSENT.contains(letter) => return Err(EventClassError::Unsupported(letter)),
                    None => return Err(EventClassError::Unknown),
                },
            };
        }
        Ok(Chosen(bits))
    }
}

impl TryFrom<String> for Chosen {
    type Error = String;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Chosen::parse(&text).map_err(|error| error.to_string())
    }
}

impl std::fmt::Display for Chosen {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let has = |bits| self.0 & bits == bits;
        let all = has(ALL).then_some('A');
        let some =
            CLASSES.iter().enumerate().filter(|(at, _)| has(1 << at) && !(has(ALL) && ALL & 1 << at != 0));
        let ways = [(BY_KEY, 'K'), (BY_EVENT, 'E')].into_iter().filter(|(bit, _)| has(*bit));
        let letters =
            all.into_iter().chain(some.map(|(_, (letter, _))| *letter)).chain(ways.map(|(_, way)| way));
        f.write_str(&letters.collect::<String>())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classes_are_shown_as_redis_shows_them() {
        let shown = |text: &str| Chosen::try_from(text.to_owned()).map(|chosen| chosen.to_string());
        for (given, wanted) in [
            ("", ""),
            ("EKA", "AKE"),
            ("xgK", "gxK"),
            ("KEg$lshzxetda", "AKE"),
            ("KEtz$", "$ztKE"),
            ("K", "K"),
            ("EcnA", "AncE"),
        ] {
            assert_eq!(shown(given).as_deref(), Ok(wanted), "{given}");
        }
        assert!(shown("KEm").unwrap_err().contains("'m'"));
        assert!(shown("KEy").unwrap_err().starts_with("Invalid event class character"));
    }
}
