//! Function libraries. They belong to no slot, so the tool has to load them on each primary.

use crate::tools::client::{Link, ToolError, reply};

/// Loads a library on a node. Returns false if the node keeps a conflicting library instead.
///
/// # Errors
/// If the node refuses it for another reason.
pub(super) fn load(to: &mut Link, source: &[u8], replaces: bool) -> Result<bool, ToolError> {
    let mut command = vec![b"FUNCTION".as_slice(), b"LOAD"];
    command.extend(replaces.then_some(b"REPLACE".as_slice()));
    command.push(source);
    match to.ask(&command) {
        Err(ToolError::Refused { answer, .. })
            if !replaces && answer.contains("already exists") =>
        {
            let libraries = to.ask(&["FUNCTION", "LIST", "WITHCODE"])?;
            Ok(reply::libraries(&libraries).into_iter().flatten().any(|(_, code)| code == source))
        }
        loaded => loaded.map(|_| true),
    }
}
