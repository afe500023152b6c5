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

/// Starts to load all cache lines of `value`. It does nothing on other processors than x86-64.
#[inline]
pub fn prefetch_all<T: ?Sized>(value: &T) {
    #[cfg(target_arch = "x86_64")]
    {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        const LINE_BYTES: usize = 64;
        let start = std::ptr::from_ref(value).cast::<i8>();
        let last = size_of_val(value).saturating_sub(1);
        for line in 0..=last.div_ceil(LINE_BYTES) {
            // SAFETY: as in `prefetch`. The instruction accepts any address.
            unsafe { _mm_prefetch::<_MM_HINT_T0>(start.wrapping_add(last.min(line * LINE_BYTES))) };
        }
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = value;
}
