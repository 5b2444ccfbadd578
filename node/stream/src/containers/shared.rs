//! Copy-on-write access to a reference-counted value.

use triomphe::Arc;

/// Like [`Arc::make_mut`], but keeps the rare copy out of the caller's code, which makes the common case faster.
#[inline]
pub(crate) fn unshared<T: Clone>(value: &mut Arc<T>) -> &mut T {
    #[cold]
    #[inline(never)]
    fn copy<T: Clone>(value: &mut Arc<T>) {
        Arc::make_mut(value);
    }
    if !value.is_unique() {
        copy(value);
    }
    Arc::get_mut(value).expect("a copy is not shared")
}
