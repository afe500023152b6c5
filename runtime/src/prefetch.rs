//! Prefetching for the processor's cache.

/// Starts to load the cache line of `value`, and does not wait for it.
///
/// A plain load whose result is ignored does the same on other processors. But it stays in the
/// reorder buffer until the line arrives, so fewer loads overlap.
#[inline]
pub fn prefetch<T: Copy>(value: &T) {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: every x86-64 processor has SSE, and the instruction changes no memory.
    unsafe {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        _mm_prefetch::<_MM_HINT_T0>(std::ptr::from_ref(value).cast());
    }
    #[cfg(not(target_arch = "x86_64"))]
    std::hint::black_box(*value);
}
