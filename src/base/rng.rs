//! The random number generator. It is seeded, so that tests and the simulators can replay a run.

/// A small, fast, seeded generator. Not for secrets.
#[derive(Clone, Debug)]
pub struct Rng(fastrand::Rng);

impl Rng {
    #[must_use]
    pub fn from_seed(seed: u64) -> Rng {
        Rng(fastrand::Rng::with_seed(seed))
    }

    /// A generator that the operating system seeds, or the clock if that fails.
    /// Use this in drivers, never in a state machine under simulation.
    #[must_use]
    #[expect(clippy::disallowed_methods, reason = "the one place that asks the system")]
    pub fn from_entropy() -> Rng {
        getrandom::u64().map_or_else(|_| Rng(fastrand::Rng::new()), Rng::from_seed)
    }

    pub fn next_u64(&mut self) -> u64 {
        self.0.u64(..)
    }

    /// Uniform in `0..bound`.
    ///
    /// # Panics
    /// If `bound` is zero.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.0.u64(..bound)
    }

    /// Uniform index into something of `len` elements.
    ///
    /// # Panics
    /// If `len` is zero.
    pub fn index(&mut self, len: usize) -> usize {
        self.0.usize(..len)
    }

    /// True with the given probability (0.0 to 1.0).
    pub fn chance(&mut self, probability: f64) -> bool {
        self.0.f64() < probability
    }

    pub fn fill(&mut self, bytes: &mut [u8]) {
        self.0.fill(bytes);
    }

    /// A generator with its own sequence, derived from this one.
    pub fn fork(&mut self) -> Rng {
        Rng(self.0.fork())
    }
}

/// Seeds for a randomized test that does not use proptest. As for property tests,
/// `PROPTEST_RNG_SEED` selects other seeds, and `PROPTEST_CASES` scales `count` relative to
/// proptest's own default of 256.
#[cfg(test)]
pub fn seeds(count: u64) -> std::ops::Range<u64> {
    let number = |name: &str| std::env::var(name).ok()?.parse::<u64>().ok();
    let first = (number("PROPTEST_RNG_SEED").unwrap_or(1).saturating_sub(1) % (1 << 32)) << 24;
    first..first + (count * number("PROPTEST_CASES").unwrap_or(256)).div_ceil(256)
}

/// Seeds for a simulator: the [selected](super::seeds::selected) ones, or else [`seeds`].
#[cfg(test)]
pub fn simulator_seeds(default_count: u64) -> std::ops::Range<u64> {
    super::seeds::selected().unwrap_or_else(|| seeds(default_count))
}
