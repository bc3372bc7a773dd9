//! Kept keys: the job queues, and the keys that a database's policy protects from eviction.
//!
//! Each key has a `category`, for which the `names` of queue libraries count. The `categorizer`
//! keeps each database's `counts` of those, and the `rules` derive from the counts which keys are
//! kept, and how far they may grow. `docs/decisions/0006-eviction.md` gives the reasons.

mod categorizer;
mod category;
mod counts;
pub mod names;
mod rules;

pub use categorizer::Categorizer;
pub(super) use category::Footprint;
pub use category::{Categories, Category, Size, Sizes};
pub(super) use counts::{CategoryCounts, QueueGrowth};
pub use rules::{Bounds, Kept, KeptRules};
