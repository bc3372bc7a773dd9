//! JSON values, and the paths that select their parts. `docs/decisions/0020-json.md` gives the
//! reasons for the design.
//!
//! Values are kept as *minimal text*: valid JSON without spaces or repeated names, in which each
//! string has one spelling. Only large arrays and objects are split into their children.
//!
//! | module | job |
//! |---|---|
//! | `parse`, `cbor` | untrusted text or CBOR to minimal text |
//! | `scan` | the boundaries of values in minimal text |
//! | `number`, `string` | scalars, and their text |
//! | `value` | a borrowed value, in either form |
//! | `node`, `container` | an owned value, and its edits |
//! | `path` | parsing and evaluating paths |
//! | `pretty` | indentation |

mod cbor;
mod container;
mod node;
mod number;
mod parse;
mod path;
mod pretty;
mod scan;
mod string;
mod value;

pub use node::Node;
pub use number::{Number, Operator, Width};
pub use parse::Json;
pub use path::{Budget, Location, Match, Path};
pub use pretty::Layout;
pub use string::write_string;
pub use value::{JsonRef, JsonType};

/// The most levels of arrays and objects in a client's document, as in Redis.
pub const DEPTH_MAX: usize = 127;
/// The most levels in a document from another server, as in Valkey.
pub const STORED_DEPTH_MAX: usize = 128;

/// Why a value, a path or an operation is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JsonError {
    #[error("invalid JSON at byte {0}")]
    Syntax(usize),
    #[error("the document would have more than {DEPTH_MAX} levels")]
    TooDeep,
    #[error("invalid path at byte {0}")]
    Path(usize),
    #[error("the path is too long, or its filters are nested too deeply")]
    PathTooLarge,
    #[error("the path has too many matches, or takes too long to evaluate")]
    TooMuchWork,
    #[error("the regular expression is too large, or uses an unsupported feature")]
    Regex,
    #[error("the result is out of range")]
    OutOfRange,
}

#[cfg(test)]
mod tests;
