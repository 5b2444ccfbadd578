//! The values of the `cjson` settings. `libraries/json_settings.rs` has the functions that change them.

/// The `cjson` settings that a script can change.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Config {
    /// Significant digits of a number.
    pub(super) precision: usize,
    pub(super) encode_depth_max: usize,
    pub(super) decode_depth_max: usize,
    /// Arrays with too many holes become objects instead of errors.
    pub(super) sparse_is_object: bool,
    /// An array has too many holes if its length exceeds this multiple of its number of elements, and also exceeds
    /// `sparse_safe`.
    pub(super) sparse_ratio: usize,
    /// An array up to this length may have any number of holes.
    pub(super) sparse_safe: usize,
    pub(super) encode_invalid_numbers: InvalidNumbers,
    /// Accept NaN, infinity, hexadecimal, a plus sign and leading zeros.
    pub(super) decode_invalid_numbers: bool,
    /// Mark decoded arrays, so that empty ones are encoded as `[]` again.
    pub(super) mark_arrays: bool,
    /// Only an allocation strategy, with no effect on results. Scripts can read it back.
    pub(super) keep_buffer: bool,
}

/// How NaN and infinity are encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum InvalidNumbers {
    Refused,
    Written,
    Null,
}

impl Default for Config {
    fn default() -> Config {
        Config {
            precision: 14,
            encode_depth_max: 1000,
            decode_depth_max: 1000,
            sparse_is_object: false,
            sparse_ratio: 2,
            sparse_safe: 10,
            encode_invalid_numbers: InvalidNumbers::Refused,
            decode_invalid_numbers: true,
            mark_arrays: false,
            keep_buffer: true,
        }
    }
}
