//! One line of a crash report, formatted like the rest of the log without allocating.

use std::fmt::{self, Display, Write};

use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};

use crate::config::table::LogFormat;

/// The size of the buffer. It is on the stack, and the alternate signal stack is small.
const CAPACITY: usize = 480;
/// The space reserved for the end of a line.
const RESERVED: usize = 4;

/// A line buffer. Text that does not fit is cut off.
pub(super) struct Line {
    bytes: [u8; CAPACITY],
    len: usize,
    /// Whether text is being written into a JSON string.
    is_quoted: bool,
}

impl Line {
    pub(super) const fn new() -> Line {
        Line { bytes: [0; CAPACITY], len: 0, is_quoted: false }
    }

    /// The complete log line with this message.
    pub(super) fn fill(&mut self, format: LogFormat, message: &dyn Display) -> &[u8] {
        let (start, middle, end) = match format {
            LogFormat::Text | LogFormat::Logfmt => ("", " ERROR redpoll::crash: ", "\n"),
            LogFormat::Json => (
                r#"{"timestamp":""#,
                r#"","level":"ERROR","target":"redpoll::crash","fields":{"message":""#,
                "\"}}\n",
            ),
        };
        // An error means that the buffer is full.
        let _ = self.push(start, RESERVED);
        let _ = SystemTime.format_time(&mut Writer::new(self));
        let _ = self.push(middle, RESERVED);
        self.is_quoted = format == LogFormat::Json;
        let _ = write!(self, "{message}");
        let _ = self.push(end, 0);
        &self.bytes[..self.len]
    }

    /// Appends all of `text`, if that leaves `reserved` bytes free.
    fn push(&mut self, text: &str, reserved: usize) -> fmt::Result {
        let end = self.len + text.len();
        let space = self.bytes[..CAPACITY - reserved].get_mut(self.len..end).ok_or(fmt::Error)?;
        space.copy_from_slice(text.as_bytes());
        self.len = end;
        Ok(())
    }
}

impl Write for Line {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for character in text.chars() {
            match character {
                '"' if self.is_quoted => self.push("\\\"", RESERVED),
                '\\' if self.is_quoted => self.push("\\\\", RESERVED),
                _ if character.is_control() => self.push(" ", RESERVED),
                _ => self.push(character.encode_utf8(&mut [0; 4]), RESERVED),
            }?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_json_line_stays_valid_wherever_it_is_cut() {
        for length in 0..CAPACITY {
            let message = format!("{}\"é\\\n", "a".repeat(length));
            let mut line = Line::new();
            let parsed = serde_json::from_slice(line.fill(LogFormat::Json, &message));
            let parsed: serde_json::Value = parsed.expect("JSON");
            let written = parsed["fields"]["message"].as_str().expect("a message");
            assert!(!written.is_empty() && message.replace('\n', " ").starts_with(written));
        }
    }
}
