//! Large futures on the heap, without a copy.

use std::pin::Pin;

/// Like `Box::pin(make())`, for futures that each call creates.
///
/// `Box::pin` gets a finished future and copies all of it, though a future that was never polled
/// has only its arguments set. Here the memory is allocated first, so the compiler can write just
/// those.
#[inline]
pub fn boxed<F>(make: impl FnOnce() -> F) -> Pin<Box<F>> {
    Box::into_pin(Box::write(Box::new_uninit(), make()))
}
