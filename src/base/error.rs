//! Formatting of errors with their causes.

use std::error::Error;

/// Formats an error followed by its chain of sources, which `Display` omits.
#[must_use]
pub fn with_causes(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        text.push_str(": ");
        text.push_str(&next.to_string());
        cause = next.source();
    }
    text
}

/// The text of an I/O error as C's `strerror` gives it, without the number that Rust appends.
#[must_use]
pub fn system_text(error: &dyn Error) -> String {
    error.to_string().split(" (os error").next().unwrap_or_default().to_owned()
}
