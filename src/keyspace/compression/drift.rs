//! The detection of a change in the values of a load.
//!
//! A dataset can arrive grouped by kind, for example by database or hash tag, although clients once
//! wrote the kinds together. Waiting for the next regular sample would leave much of each group
//! badly compressed.

/// The values are compared in windows of this many bytes.
const WINDOW_BYTES: u64 = 256 * 1024;
/// The factors by which a window must differ. Windows of a constant mix of values rarely do.
const RATIO_FACTOR: f64 = 1.3;
const LENGTH_FACTOR: f64 = 1.5;

#[derive(Clone, Copy, Debug, Default)]
struct Window {
    values: u64,
    original_bytes: u64,
    stored_bytes: u64,
}

impl Window {
    fn differs_from(self, other: Window) -> bool {
        let differs = |part: fn(Window) -> u64, factor: f64| {
            let [one, two] = [self, other].map(|it| it.original_bytes as f64 / part(it) as f64);
            one.max(two) > one.min(two) * factor
        };
        differs(|it| it.stored_bytes, RATIO_FACTOR) || differs(|it| it.values, LENGTH_FACTOR)
    }
}

/// Compares the compression ratio and the mean length of recent values with those of the first
/// window after the latest training.
#[derive(Debug, Default)]
pub(super) struct DriftDetector {
    baseline: Option<Window>,
    window: Window,
    has_fired: bool,
}

impl DriftDetector {
    /// Records a value. Returns true once, when the values have changed.
    pub(super) fn record(&mut self, original: usize, stored: usize) -> bool {
        self.window.values += 1;
        self.window.original_bytes += original as u64;
        self.window.stored_bytes += stored as u64;
        if self.has_fired || self.window.original_bytes < WINDOW_BYTES {
            return false;
        }
        let window = std::mem::take(&mut self.window);
        self.has_fired = window.differs_from(*self.baseline.get_or_insert(window));
        self.has_fired
    }
}
