//! The operating system's random numbers.

/// 64 random bits.
pub(crate) fn random_u64() -> u64 {
    let mut bytes = [0; 8];
    // SAFETY: the pointer and the length describe `bytes`, which lives through the call.
    #[cfg(linux)]
    let got = unsafe { libc::getrandom(bytes.as_mut_ptr().cast(), bytes.len(), 0) };
    #[cfg(not(linux))]
    // SAFETY: the same. It fills all bytes, or fails.
    let got = 8 + unsafe { libc::getentropy(bytes.as_mut_ptr().cast(), bytes.len()) };
    assert_eq!(got, 8, "the operating system gives random bytes");
    u64::from_le_bytes(bytes)
}
