//! The shared configuration on this node: the overlay that it forms, and the commands that edit it.

mod edit;
mod overlay;

pub use self::edit::{Base, Edit, Verb};
pub use self::overlay::Overlay;
