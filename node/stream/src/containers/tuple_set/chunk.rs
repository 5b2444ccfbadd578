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

/// One bit for each position in a chunk.
pub(super) type Positions = u128;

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
        let width = total.div_ceil(8).max(1);
        // The bits up to the next whole byte cost nothing, so they widen the ranges further.
        for extra in 0..(8 * width).min(CODE_BITS_MAX).checked_sub(total)? as usize {
            let column = 2 - extra % 3;
            base[column] = base[column].saturating_sub((1 << bits[column]) / 2);
            bits[column] += 1;
        }
        Some(Frame { base, bits, width: width as u8 })
    }

    /// Returns the code of `tuple`, if the frame covers it.
    #[inline]
    fn encode(&self, tuple: Tuple) -> Option<u64> {
        let [a_bits, b_bits, c_bits] = self.bits;
        let [a, b, c] = [
            tuple[0].checked_sub(self.base[0])?,
            tuple[1].checked_sub(self.base[1])?,
            tuple[2].checked_sub(self.base[2])?,
        ];
        (a >> a_bits | b >> b_bits | c >> c_bits == 0).then_some((a << b_bits | b) << c_bits | c)
    }

    /// Returns the lowest code whose tuple is not below `tuple`.
    #[inline]
    fn ceiling(&self, tuple: Tuple) -> u64 {
        let (mut code, mut shift) = (0, self.bits[0] + self.bits[1] + self.bits[2]);
        for ((number, base), bits) in tuple.into_iter().zip(self.base).zip(self.bits) {
            let Some(offset) = number.checked_sub(base) else { return code };
            if offset >> bits != 0 {
                return code + (1 << shift);
            }
            shift -= bits;
            code |= offset << shift;
        }
        code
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
            bytes[at * width..][..WORD].copy_from_slice(&frame.encode(*tuple)?.to_le_bytes());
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
        put_code(unshared(&mut codes), 0, frame.mask(), frame.ceiling(tuple));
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
        self.position_from(0, tuple)
    }

    /// As [`Chunk::position`], but at least `from`.
    #[inline]
    pub(super) fn position_from(&self, from: usize, tuple: Tuple) -> usize {
        let code = self.frame.ceiling(tuple);
        // Queues change at their ends.
        if from == self.len() || self.code(from) >= code {
            from
        } else if self.code(self.len() - 1) < code {
            self.len()
        } else {
            self.search(from, code)
        }
    }

    /// The position of the first code that is not below `code`. It must exist, and lie after `from`.
    fn search(&self, from: usize, code: u64) -> usize {
        let (codes, width, mask) =
            (&self.codes[self.offset(0)..], usize::from(self.frame.width), self.frame.mask());
        let is_below = |at: usize| word_at(codes, at * width) & mask < code;
        // The code at `low` is always below the wanted one, and that at `low + len` never is.
        let (mut low, mut len) = (from, self.len() - 1 - from);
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
        let Some(code) = self.frame.encode(tuple).filter(|_| self.len() < ROWS_MAX) else { return false };
        let (width, mask) = (usize::from(self.frame.width), self.frame.mask());
        self.reserve(1, at == self.len());
        let (start, end) = (self.offset(at), self.offset(self.len()));
        let bytes = unshared(&mut self.codes);
        if start < end {
            bytes.copy_within(start..end, start + width);
        }
        put_code(bytes, start, mask, code);
        self.len += 1;
        true
    }

    /// Appends `tuple`. Returns `false` unless it follows all others, and the chunk can take it.
    #[inline]
    pub(super) fn push(&mut self, tuple: Tuple) -> bool {
        let follows = |code: &u64| self.len() < ROWS_MAX && self.code(self.len() - 1) < *code;
        let Some(code) = self.frame.encode(tuple).filter(follows) else { return false };
        self.reserve(1, true);
        let end = self.offset(self.len());
        unshared(&mut self.codes)[end..][..WORD].copy_from_slice(&code.to_le_bytes());
        self.len += 1;
        true
    }

    /// Inserts strictly ascending tuples, and returns how many. It stops at the first one that the chunk already has,
    /// cannot encode, or has no room for.
    pub(super) fn merge(&mut self, tuples: &[Tuple]) -> usize {
        let (mut places, mut count, mut at) = ([0u8; ROWS_MAX], 0, 0);
        for tuple in tuples.iter().take(ROWS_MAX - self.len()) {
            let Some(code) = self.frame.encode(*tuple) else { break };
            if at < self.len() {
                at = self.position_from(at, *tuple);
                if at < self.len() && self.code(at) == code {
                    break;
                }
            }
            places[count] = at as u8;
            count += 1;
        }
        self.reserve(count, false);
        let (frame, start, mut end) = (self.frame, self.offset(0), self.len());
        let (width, bytes) = (usize::from(frame.width), &mut unshared(&mut self.codes)[start..]);
        // Open the gaps from the back, so that each old code moves once.
        for (earlier, at) in places[..count].iter().map(|at| usize::from(*at)).enumerate().rev() {
            if at < end {
                bytes.copy_within(at * width..end * width, (at + earlier + 1) * width);
            }
            put_code(bytes, (at + earlier) * width, frame.mask(), frame.ceiling(tuples[earlier]));
            end = at;
        }
        self.len += count as u8;
        count
    }

    /// Makes room for `more` codes after the last one.
    #[inline]
    fn reserve(&mut self, more: usize, is_appending: bool) {
        if self.offset(self.len() + more) + WORD > self.codes.len() {
            self.grow(more, is_appending);
        }
    }

    #[cold]
    fn grow(&mut self, more: usize, is_appending: bool) {
        let (len, width) = (self.len(), usize::from(self.frame.width));
        let doubles = is_appending && len >= ROWS_MAX / 4 && self.skipped == 0;
        let mut larger =
            buffer(width * if doubles { (2 * len).min(ROWS_MAX) } else { capacity_for(len + more - 1) });
        unshared(&mut larger)[..len * width].copy_from_slice(&self.codes[self.offset(0)..self.offset(len)]);
        (self.codes, self.skipped) = (larger, 0);
    }

    /// Replaces the tuple at `from` by `tuple`, whose [`Chunk::position`] is `to`. Returns `false` if the chunk cannot
    /// encode it.
    pub(super) fn replace(&mut self, from: usize, to: usize, tuple: Tuple) -> bool {
        let Some(code) = self.frame.encode(tuple) else { return false };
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
    #[inline]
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

    /// As [`Chunk::remove`], for each of `positions`.
    pub(super) fn remove_all(&mut self, positions: Positions) {
        let leading = positions.trailing_ones();
        (self.skipped, self.len) = (self.skipped + leading as u8, self.len - leading as u8);
        let mut rest = positions.unbounded_shr(leading);
        if rest == 0 {
            return;
        }
        let (width, start, len) = (usize::from(self.frame.width), self.offset(0), self.len());
        let bytes = &mut unshared(&mut self.codes)[start..];
        let mut kept = rest.trailing_zeros() as usize;
        while rest != 0 {
            let from = rest.trailing_zeros() as usize + 1;
            rest &= rest - 1;
            let to = len.min(rest.trailing_zeros() as usize);
            if from < to {
                bytes.copy_within(from * width..to * width, kept * width);
                kept += to - from;
            }
        }
        self.len = kept as u8;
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
    #[cold]
    #[inline(never)]
    fn copy(codes: &mut Arc<[u8]>) {
        *codes = codes[..].into();
    }
    if !codes.is_unique() {
        copy(codes);
    }
    Arc::get_mut(codes).expect("a copy is not shared")
}

#[inline]
fn word_at(bytes: &[u8], at: usize) -> u64 {
    bytes.get(at..at + WORD).and_then(<[u8]>::first_chunk).map_or(0, |word| u64::from_le_bytes(*word))
}

/// Writes a code at the offset `at`, and keeps the bytes after it.
fn put_code(bytes: &mut [u8], at: usize, mask: u64, code: u64) {
    let word = word_at(bytes, at) & !mask | code;
    bytes[at..][..WORD].copy_from_slice(&word.to_le_bytes());
}
