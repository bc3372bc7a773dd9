//! Run-time selection of vector instructions (SIMD).
//!
//! A kernel is an ordinary loop that the compiler can vectorize. [`vectorized`] compiles it once
//! for each instruction set (SSE2, SSE4.2, AVX2 and AVX-512 on x86-64; NEON on AArch64), and runs
//! the best version that the processor supports. Kernels use wrapping arithmetic, because an
//! overflow check prevents vectorization.

use fearless_simd::{Level, dispatch};

/// Runs `kernel` with the widest available vector instructions.
///
/// Mark the closure, and every function that it calls, `#[inline(always)]`. Code that is not
/// inlined is compiled for the baseline instruction set only.
#[inline(always)]
pub fn vectorized<R>(kernel: impl FnOnce() -> R) -> R {
    dispatch!(level(), _ => kernel())
}

/// The best instruction set, for a kernel that uses explicit vector operations.
#[cfg(not(test))]
#[inline]
pub(crate) fn level() -> Level {
    Level::new()
}

#[cfg(test)]
thread_local! {
    static FORCED: std::cell::Cell<Option<Level>> = const { std::cell::Cell::new(None) };
}

#[cfg(test)]
pub(crate) fn level() -> Level {
    FORCED.get().unwrap_or_else(Level::new)
}

/// Runs `test` once with each instruction set that the processor supports.
#[cfg(test)]
pub fn with_each_level(mut test: impl FnMut()) {
    let best = Level::new();
    #[cfg(target_arch = "x86_64")]
    let others = [best.as_sse4_2().map(Level::Sse4_2), best.as_avx2().map(Level::Avx2)];
    #[cfg(not(target_arch = "x86_64"))]
    let others = [None];
    for level in [Level::baseline(), best].into_iter().chain(others.into_iter().flatten()) {
        FORCED.set(Some(level));
        test();
    }
    FORCED.set(None);
}
