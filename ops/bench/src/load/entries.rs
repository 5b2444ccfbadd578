//! Payloads that differ from entry to entry and are cheap to generate.

use std::io::Write;

use rand::rngs::SmallRng;
use rand::{Rng, RngExt, SeedableRng};

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Entry {
    /// 1,024 random bytes, which do not compress.
    #[value(name = "random-1k")]
    Random,
    /// A JSON event of 100 bytes.
    #[value(name = "json-100")]
    Json,
}

impl Entry {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Entry::Random => "random-1k",
            Entry::Json => "json-100",
        }
    }

    pub(crate) fn bytes(self) -> usize {
        match self {
            Entry::Random => 1024,
            Entry::Json => 100,
        }
    }

    /// Appends that a loading connection sends at once.
    pub(crate) fn pipeline(self) -> u64 {
        match self {
            Entry::Random => 128,
            Entry::Json => 512,
        }
    }
}

pub(crate) struct Generator {
    entry: Entry,
    rng: SmallRng,
    time_ms: u64,
}

impl Generator {
    pub(crate) fn new(entry: Entry) -> Generator {
        Generator { entry, rng: SmallRng::seed_from_u64(rand::random()), time_ms: 1_760_000_000_000 }
    }

    /// Appends exactly [`Entry::bytes`] to `out`.
    pub(crate) fn write(&mut self, out: &mut Vec<u8>) {
        const EVENTS: [&str; 6] = ["view", "click", "search", "add_item", "checkout", "refund"];
        let (start, end) = (out.len(), out.len() + self.entry.bytes());
        if self.entry == Entry::Random {
            out.resize(end, 0);
            return self.rng.fill_bytes(&mut out[start..]);
        }
        self.time_ms += self.rng.random_range(0..20);
        let event = EVENTS[self.rng.random_range(0..EVENTS.len())];
        let (user, cents) = (self.rng.random_range(0..1_000_000), self.rng.random_range(0..50_000));
        write!(out, r#"{{"ts":{},"event":"{event}","user":{user},"cents":{cents},"trace":""#, self.time_ms)
            .expect("a vector accepts all bytes");
        // The trace ID takes up the rest, about 20 digits.
        let bits: u128 = self.rng.random();
        let digits = 0..end - 2 - out.len();
        out.extend(digits.map(|n| b"0123456789abcdef"[(bits >> (n % 32 * 4)) as usize & 15]));
        out.extend_from_slice(b"\"}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn entries_differ_and_have_their_nominal_size() {
        for entry in [Entry::Random, Entry::Json] {
            let (mut generator, mut bytes) = (Generator::new(entry), Vec::new());
            (0..100).for_each(|_| generator.write(&mut bytes));
            assert_eq!(bytes.len(), 100 * entry.bytes());
            let distinct: BTreeSet<_> = bytes.chunks(entry.bytes()).collect();
            assert_eq!(distinct.len(), 100);
            let is_json = |bytes: &[u8]| serde_json::from_slice::<serde_json::Value>(bytes).is_ok();
            assert_eq!(distinct.into_iter().all(is_json), entry == Entry::Json);
        }
    }
}
