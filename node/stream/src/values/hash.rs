//! The hash data type. Each field can have its own deadline.

use super::{Collection, Typed, Value};
use crate::base::{struct_bytes, varint};
use crate::containers::{PackedMap, Run, Runs, Start};
use alloc::{borrow::Cow, sync::Arc, vec::Vec};
use bytes::Bytes;

/// A value of type hash.
///
/// Invariant: `ends` holds the [`place_of`] each field that has a deadline.
#[derive(Clone, Default)]
pub(crate) struct Hash {
    /// Maps each field's name to the result of [`Field::pack`].
    fields: PackedMap,
    ends: PackedMap,
}

/// The latest deadline that a field can have, as in Redis.
pub(crate) const END_MS_MAX: u64 = (1 << 46) - 1;

/// The value and deadline of a field.
#[derive(Clone, Copy)]
pub(crate) struct Field<'a> {
    pub(crate) value: &'a [u8],
    /// The deadline in Unix milliseconds. The field has expired once the time reaches it.
    pub(crate) end_ms: Option<u64>,
}

/// A prefix that escapes a value which itself starts with one of these two prefixes.
const PLAIN: u8 = 0;
/// A prefix that is followed by the field's deadline, and then its value.
const ENDS: u8 = 1;

impl<'a> Field<'a> {
    /// Packs the field for storage. Nearly always that is just the value, because text does not start with [`PLAIN`]
    /// or [`ENDS`].
    fn pack(self) -> Cow<'a, [u8]> {
        let mut packed = Vec::new();
        match (self.end_ms, self.value) {
            (None, [PLAIN | ENDS, ..]) => packed.push(PLAIN),
            (None, value) => return value.into(),
            (Some(end_ms), _) => {
                packed.push(ENDS);
                varint::put_u64(&mut packed, end_ms);
            }
        }
        packed.extend_from_slice(self.value);
        packed.into()
    }

    fn unpack(packed: &'a [u8]) -> Field<'a> {
        match packed {
            [PLAIN, value @ ..] => Field { value, end_ms: None },
            [ENDS, end_and_value @ ..] => Field::read(end_and_value),
            value => Field { value, end_ms: None },
        }
    }

    /// Encodes the field for a snapshot: its deadline (0 for none), followed by its value.
    fn write(self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.value.len() + 9);
        varint::put_u64(&mut out, self.end_ms.unwrap_or(0));
        out.extend_from_slice(self.value);
        out
    }

    /// Undoes [`Field::write`].
    fn read(mut written: &'a [u8]) -> Field<'a> {
        let end_ms = varint::take_u64(&mut written);
        Field { value: written, end_ms: (end_ms > 0).then_some(end_ms) }
    }
}

/// The key of a field in the index of deadlines. Earlier deadlines sort first.
fn place_of(end_ms: u64, field: &[u8]) -> Vec<u8> {
    [&end_ms.to_be_bytes()[..], field].concat()
}

fn end_of_place(place: &[u8]) -> u64 {
    place.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

impl Hash {
    pub(crate) fn get(&self, field: &[u8]) -> Option<Field<'_>> {
        self.fields.get(field).map(Field::unpack)
    }

    /// Fields in the order of their bytes.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&[u8], Field<'_>)> {
        self.fields.iter().map(|(field, packed)| (field, Field::unpack(packed)))
    }

    /// The fields that differ from those in `old`; `None` for one that is gone.
    pub(crate) fn differences<'a>(
        &'a self,
        old: Option<&'a Hash>,
    ) -> impl Iterator<Item = (&'a [u8], Option<Field<'a>>)> + Send {
        let fields = self.fields.differences(old.map(|old| &old.fields));
        fields.map(|(name, packed)| (name, packed.map(Field::unpack)))
    }

    /// Returns the fields at the given indexes, which must not decrease.
    pub(crate) fn at<'a>(
        &'a self,
        places: impl IntoIterator<Item = u64, IntoIter: 'a>,
    ) -> impl Iterator<Item = (&'a [u8], Field<'a>)> {
        self.fields.at(places).map(|(field, packed)| (field, Field::unpack(packed)))
    }

    /// Sets a field, and returns whether it is new.
    pub(crate) fn insert(&mut self, field: &[u8], value: &[u8], end_ms: Option<u64>) -> bool {
        self.forget_end(field);
        if let Some(end_ms) = end_ms {
            self.ends.insert(&place_of(end_ms, field), &[]);
        }
        self.fields.insert(field, &Field { value, end_ms }.pack())
    }

    /// Removes a field, and returns whether it existed.
    pub(crate) fn remove(&mut self, field: &[u8]) -> bool {
        self.forget_end(field);
        self.fields.remove(field)
    }

    fn forget_end(&mut self, field: &[u8]) {
        if !self.ends.is_empty()
            && let Some(end_ms) = self.get(field).and_then(|field| field.end_ms)
        {
            self.ends.remove(&place_of(end_ms, field));
        }
    }

    /// The encoding that Redis would use for this hash, with its default settings.
    pub(crate) fn encoding(&self) -> &'static str {
        const FIELDS_MAX: u64 = 512;
        const BYTES_MAX: usize = 64;
        let is_short = |(name, field): (&[u8], Field<'_>)| name.len().max(field.value.len()) <= BYTES_MAX;
        match self.len() <= FIELDS_MAX && self.iter().all(is_short) {
            true if self.has_ends() => "listpackex",
            true => "listpack",
            false => "hashtable",
        }
    }

    /// Whether any field has a deadline.
    pub(crate) fn has_ends(&self) -> bool {
        !self.ends.is_empty()
    }
}

impl Collection for Hash {
    fn type_name(&self) -> &'static str {
        "hash"
    }
    fn kind(&self) -> u8 {
        Self::KIND
    }
    fn len(&self) -> u64 {
        self.fields.len()
    }
    fn memory_bytes(&self) -> u64 {
        struct_bytes::<Self>() + self.fields.memory_bytes() + self.ends.memory_bytes()
    }
    fn edits(&self) -> u64 {
        self.fields.edits
    }
    fn run_after(&self, after: Option<&[u8]>) -> Option<(Bytes, Run)> {
        let (bound, run) = self.fields.run_after(after)?;
        Some((bound, run.with_values(|packed| Field::unpack(packed).write())))
    }
    fn only_run(&mut self) -> Option<&mut Run> {
        self.fields.only_run().filter(|_| self.ends.is_empty())
    }
    fn push_run(&mut self, bound: Bytes, run: Run) -> bool {
        if !run.is_sound(2)
            || run.pairs().any(|(_, mut written)| varint::try_take_u64(&mut written).is_none())
        {
            return false;
        }
        for (field, written) in run.pairs() {
            if let Some(end_ms) = Field::read(written).end_ms {
                self.ends.insert(&place_of(end_ms, field), &[]);
            }
        }
        self.fields.push_run(bound, run.with_values(|written| Field::read(written).pack().into_owned()))
    }
    fn next_end_ms(&self) -> Option<u64> {
        self.ends.iter().next().map(|(place, _)| end_of_place(place))
    }
    fn is_over(&self, now_ms: u64) -> bool {
        let last = self.ends.iter_back_from(Start::Edge).next();
        self.ends.len() == self.len() && last.is_some_and(|(place, _)| end_of_place(place) <= now_ms)
    }
    fn remove_due(&mut self, now_ms: u64) {
        let is_due = |place: &[u8]| end_of_place(place) <= now_ms;
        let due = self.ends.iter().take_while(|(place, _)| is_due(place)).count() as u64;
        // Removing one field costs as much as scanning dozens, so many are removed in a single pass.
        if due > self.len() / 32 {
            self.ends.retain(|place, _| !is_due(place));
            self.fields.retain(|_, packed| Field::unpack(packed).end_ms.is_none_or(|end_ms| end_ms > now_ms));
            return;
        }
        while let Some((place, _)) = self.ends.iter().next()
            && end_of_place(place) <= now_ms
        {
            let place = place.to_vec();
            self.ends.remove(&place);
            self.fields.remove(&place[8..]);
        }
    }
}

impl Typed for Hash {
    const AWAITED: bool = false;
    const KIND: u8 = 1;

    fn of(value: &Value) -> Option<&Self> {
        if let Value::Hash(hash) = value { Some(hash) } else { None }
    }
    fn of_mut(value: &mut Value) -> Option<&mut Arc<Self>> {
        if let Value::Hash(hash) = value { Some(hash) } else { None }
    }
    fn into_value(self) -> Value {
        Value::Hash(Arc::new(self))
    }
    fn of_run(run: Run) -> Self {
        Hash { fields: PackedMap::of_run(run), ..Self::default() }
    }
    fn into_runs(self, heap: &mut dyn FnMut(Runs)) {
        [self.fields, self.ends].into_iter().filter_map(PackedMap::into_runs).for_each(heap);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_round_trips_whatever_its_first_byte() {
        let values: [&[u8]; 7] = [b"", b"text", &[PLAIN], &[ENDS], &[ENDS, 5], &[PLAIN, ENDS, 7], &[2]];
        let mut hash = Hash::default();
        for (n, value) in values.iter().enumerate() {
            for (kind, end_ms) in [(0, None), (1, Some(1)), (2, Some(END_MS_MAX))] {
                assert!(hash.insert(&[n as u8, kind], value, end_ms));
            }
        }
        assert!(!matches!(Field { value: b"text", end_ms: None }.pack(), Cow::Owned(_)));
        let (mut copy, mut after) = (Hash::default(), None);
        while let Some((bound, run)) = hash.run_after(after.as_deref()) {
            assert!(copy.push_run(bound.clone(), run));
            after = Some(bound);
        }
        for hash in [&hash, &copy] {
            assert_eq!((hash.len(), hash.ends.len()), (21, 14));
            for (n, value) in values.iter().enumerate() {
                for (kind, end_ms) in [(0, None), (1, Some(1)), (2, Some(END_MS_MAX))] {
                    let field = hash.get(&[n as u8, kind]).expect("it is there");
                    assert_eq!((field.value, field.end_ms), (*value, end_ms));
                }
            }
        }
    }
}
