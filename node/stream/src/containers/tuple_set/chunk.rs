//! A run of ascending tuples in one allocation.
//!
//! Each tuple is stored as one number, its *code*. The code holds the offsets of the tuple's three numbers from a common
//! base, each in as few bits as the chunk needs. Codes sort like their tuples and all have the same width, so a search
//! decodes nothing.

use super::Tuple;
use alloc::vec::Vec;
use triomphe::Arc;

/// The most tuples in a chunk.
pub(super) const ROWS_MAX: usize = 128;
/// One bit stays free, so that the code after the highest one can be expressed.
const CODE_BITS_MAX: u32 = 63;
/// A code is read as a whole word, so the buffer extends this far beyond the last one.
const WORD: usize = size_of::<u64>();

/// The range of tuples that a chunk can encode.
#[derive(Clone, Copy, PartialEq)]
struct Frame {
    base: Tuple,
    bits: [u8; 3],
    /// The bytes per code.
    width: u8,
}

impl Frame {
    /// Returns a frame for `tuples`, or `None` if they are too far apart. With `spare`, it is about twice as large as
    /// necessary, so that the next insert probably fits too.
    fn around(tuples: &[Tuple], spare: bool) -> Option<Frame> {
        let (mut low, mut high) = ([u64::MAX; 3], [0; 3]);
        for tuple in tuples {
            for column in 0..3 {
                (low[column], high[column]) =
                    (low[column].min(tuple[column]), high[column].max(tuple[column]));
            }
        }
        let (mut base, mut bits) = (low, [0; 3]);
        for column in 0..3 {
            let span = high[column].checked_sub(low[column])?;
            let margin = if spare { span.div_ceil(2) } else { 0 };
            base[column] = low[column].saturating_sub(margin);
            bits[column] = (u64::BITS - span.saturating_add(margin.saturating_mul(2)).leading_zeros()) as u8;
        }
        let total: u32 = bits.into_iter().map(u32::from).sum();
        (total <= CODE_BITS_MAX).then(|| Frame { base, bits, width: total.div_ceil(8).max(1) as u8 })
    }

    /// Returns the lowest code whose tuple is not below `tuple`, and whether it is the code of `tuple` itself.
    #[inline]
    fn encode(&self, tuple: Tuple) -> (u64, bool) {
        let (mut code, mut shift) = (0, self.bits[0] + self.bits[1] + self.bits[2]);
        for ((number, base), bits) in tuple.into_iter().zip(self.base).zip(self.bits) {
            let Some(offset) = number.checked_sub(base) else { return (code, false) };
            if offset >> bits != 0 {
                return (code + (1 << shift), false);
            }
            shift -= bits;
            code |= offset << shift;
        }
        (code, true)
    }

    #[inline]
    fn decode(&self, code: u64) -> Tuple {
        let ([a, b, c], [_, b_bits, c_bits]) = (self.base, self.bits);
        let low = |code: u64, bits: u8| code & ((1 << bits) - 1);
        [a + (code >> (b_bits + c_bits)), b + low(code >> c_bits, b_bits), c + low(code, c_bits)]
    }

    /// The bits of a word that belong to the code at its start.
    #[inline]
    fn mask(&self) -> u64 {
        u64::MAX >> (u64::BITS - 8 * u32::from(self.width))
    }
}

/// Between 1 and [`ROWS_MAX`] distinct tuples in ascending order.
#[derive(Clone)]
pub(crate) struct Chunk {
    frame: Frame,
    /// The number of unused codes at the start of the buffer. A queue removes its first tuple by raising it.
    skipped: u8,
    len: u8,
    codes: Arc<[u8]>,
}

impl Chunk {
    /// Returns `None` if there are no tuples, too many, or they are too far apart. With `spare`, the chunk has room for
    /// further tuples.
    pub(super) fn of(tuples: &[Tuple], spare: bool) -> Option<Chunk> {
        let roomy = spare.then(|| Frame::around(tuples, true)).flatten();
        let frame = roomy.or_else(|| Frame::around(tuples, false)).filter(|_| tuples.len() <= ROWS_MAX)?;
        let width = usize::from(frame.width);
        let mut codes = buffer(width * if spare { capacity_for(tuples.len()) } else { tuples.len() });
        let bytes = unshared(&mut codes);
        for (at, tuple) in tuples.iter().enumerate() {
            bytes[at * width..][..WORD].copy_from_slice(&frame.encode(*tuple).0.to_le_bytes());
        }
        Some(Chunk { frame, skipped: 0, len: tuples.len() as u8, codes })
    }

    /// Returns a chunk that holds only `tuple`, which follows the tuples of this one. It expects further tuples like
    /// those, and so seldom has to be encoded again while it fills up.
    pub(super) fn successor(&self, tuple: Tuple) -> Chunk {
        let Frame { bits, width, .. } = self.frame;
        // The first number only rises. The others may also fall, unless their range started at 0.
        let base = core::array::from_fn(|column| match column {
            0 => tuple[0],
            _ if self.frame.base[column] == 0 && tuple[column] >> bits[column] == 0 => 0,
            _ => tuple[column].saturating_sub((1 << bits[column]) / 4),
        });
        let (frame, mut codes) = (Frame { base, bits, width }, buffer(usize::from(width) * ROWS_MAX / 4));
        put_code(unshared(&mut codes), 0, frame.mask(), frame.encode(tuple).0);
        Chunk { frame, skipped: 0, len: 1, codes }
    }

    pub(super) fn len(&self) -> usize {
        self.len.into()
    }

    /// Whether both are unchanged clones of one chunk.
    pub(super) fn is_shared_with(&self, other: &Chunk) -> bool {
        Arc::ptr_eq(&self.codes, &other.codes) && (self.skipped, self.len) == (other.skipped, other.len)
    }

    #[inline]
    pub(super) fn get(&self, at: usize) -> Option<Tuple> {
        (at < self.len()).then(|| self.frame.decode(self.code(at)))
    }

    pub(super) fn iter_from(&self, at: usize) -> impl Iterator<Item = Tuple> + Send + '_ {
        (at..self.len()).map(|at| self.frame.decode(self.code(at)))
    }

    pub(super) fn to_vec(&self) -> Vec<Tuple> {
        let mut tuples = Vec::with_capacity(self.len() + 1);
        tuples.extend(self.iter_from(0));
        tuples
    }

    /// The position of the first tuple that is not below `tuple`.
    #[inline]
    pub(super) fn position(&self, tuple: Tuple) -> usize {
        let (code, _) = self.frame.encode(tuple);
        // Queues change at their ends.
        if self.code(0) >= code {
            return 0;
        } else if self.code(self.len() - 1) < code {
            return self.len();
        }
        let (codes, width, mask) =
            (&self.codes[self.offset(0)..], usize::from(self.frame.width), self.frame.mask());
        let is_below = |at: usize| word_at(codes, at * width) & mask < code;
        // The code at `low` is always below the wanted one, and that at `low + len` never is.
        let (mut low, mut len) = (0, self.len() - 1);
        while len > 1 {
            let half = len / 2;
            low = core::hint::select_unpredictable(is_below(low + half), low + half, low);
            len -= half;
        }
        low + 1
    }

    /// Returns a copy with the tuples that `keeps` accepts, or `None` if there are none. Their codes stay as they are.
    pub(super) fn filtered(&self, mut keeps: impl FnMut(&Tuple) -> bool) -> Option<Chunk> {
        let (mut kept, mut len, width) = ([0; (ROWS_MAX + 1) * WORD], 0, usize::from(self.frame.width));
        for code in (0..self.len()).map(|at| self.code(at)) {
            kept[len * width..][..WORD].copy_from_slice(&code.to_le_bytes());
            len += usize::from(keeps(&self.frame.decode(code)));
        }
        match len {
            0 => None,
            _ if len == self.len() => Some(self.clone()),
            _ => {
                Some(Chunk { skipped: 0, len: len as u8, codes: kept[..len * width + WORD].into(), ..*self })
            }
        }
    }

    /// Inserts `tuple` at its [`Chunk::position`]. Returns `false` if the chunk is full or cannot encode it.
    pub(super) fn insert(&mut self, at: usize, tuple: Tuple) -> bool {
        let (code, is_exact) = self.frame.encode(tuple);
        if !is_exact || self.len() == ROWS_MAX {
            return false;
        }
        let (width, mask) = (usize::from(self.frame.width), self.frame.mask());
        if self.offset(self.len() + 1) + WORD > self.codes.len() {
            let is_appending = at == self.len() && self.len() >= ROWS_MAX / 4 && self.skipped == 0;
            let mut larger = buffer(
                width * if is_appending { (2 * self.len()).min(ROWS_MAX) } else { capacity_for(self.len()) },
            );
            unshared(&mut larger)[..self.len() * width]
                .copy_from_slice(&self.codes[self.offset(0)..self.offset(self.len())]);
            (self.codes, self.skipped) = (larger, 0);
        }
        let (start, end) = (self.offset(at), self.offset(self.len()));
        let bytes = unshared(&mut self.codes);
        if start < end {
            bytes.copy_within(start..end, start + width);
        }
        put_code(bytes, start, mask, code);
        self.len += 1;
        true
    }

    /// Replaces the tuple at `from` by `tuple`, whose [`Chunk::position`] is `to`. Returns `false` if the chunk cannot
    /// encode it.
    pub(super) fn replace(&mut self, from: usize, to: usize, tuple: Tuple) -> bool {
        let (code, true) = self.frame.encode(tuple) else { return false };
        let (width, mask) = (usize::from(self.frame.width), self.frame.mask());
        let start = self.offset(0);
        let bytes = &mut unshared(&mut self.codes)[start..];
        let at = if to > from { to - 1 } else { to };
        if at > from {
            bytes.copy_within((from + 1) * width..to * width, from * width);
        } else if at < from {
            bytes.copy_within(at * width..from * width, (at + 1) * width);
        }
        put_code(bytes, at * width, mask, code);
        true
    }

    /// Removes the tuple at `at`. The caller must discard the chunk if that was its only one.
    pub(super) fn remove(&mut self, at: usize) {
        let (width, here) = (usize::from(self.frame.width), self.offset(at));
        let (before, after) = (self.offset(0)..here, here + width..self.offset(self.len()));
        if before.len() <= after.len() {
            if at > 0 {
                unshared(&mut self.codes).copy_within(before.clone(), before.start + width);
            }
            self.skipped += 1;
        } else if !after.is_empty() {
            unshared(&mut self.codes).copy_within(after, here);
        }
        self.len -= 1;
    }

    /// Where the code at the position `at` starts in the buffer.
    #[inline]
    fn offset(&self, at: usize) -> usize {
        (usize::from(self.skipped) + at) * usize::from(self.frame.width)
    }

    #[inline]
    fn code(&self, at: usize) -> u64 {
        word_at(&self.codes, self.offset(at)) & self.frame.mask()
    }
}

/// How many tuples a growing chunk has room for.
fn capacity_for(len: usize) -> usize {
    len + len / 4 + 8
}

fn buffer(bytes: usize) -> Arc<[u8]> {
    static ZEROS: [u8; 2 * ROWS_MAX * WORD] = [0; _];
    ZEROS[..bytes + WORD].into()
}

/// Returns a buffer for writing, after copying it if a clone shares it.
#[inline]
fn unshared(codes: &mut Arc<[u8]>) -> &mut [u8] {
    if !codes.is_unique() {
        *codes = codes[..].into();
    }
    Arc::get_mut(codes).expect("a copy is not shared")
}

#[inline]
fn word_at(bytes: &[u8], at: usize) -> u64 {
    bytes[at..].first_chunk().map_or(0, |word| u64::from_le_bytes(*word))
}

/// Writes a code at the offset `at`, and keeps the bytes after it.
fn put_code(bytes: &mut [u8], at: usize, mask: u64, code: u64) {
    let word = word_at(bytes, at) & !mask | code;
    bytes[at..][..WORD].copy_from_slice(&word.to_le_bytes());
}
