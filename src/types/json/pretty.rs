//! The indentation of minimal text, for the options of JSON.GET.

use super::JsonRef;

/// The bytes to insert.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Layout<'a> {
    /// Once for each level, at the start of a line.
    pub indent: &'a [u8],
    /// Before each child, and before the end of a container that has children.
    pub newline: &'a [u8],
    /// After the colon of each member.
    pub space: &'a [u8],
}

impl Layout<'_> {
    #[inline]
    #[must_use]
    pub fn is_compact(&self) -> bool {
        self.indent.is_empty() && self.newline.is_empty() && self.space.is_empty()
    }

    /// Passes the indented form of a minimal text to `write`, in pieces.
    fn each_piece(&self, text: &[u8], mut write: impl FnMut(&[u8], usize)) {
        let mut at = 0;
        let mut depth = 0;
        while let Some(&byte) = text.get(at) {
            let end = match (byte, text.get(at + 1)) {
                (b'"', _) => super::scan::string_end(text, at),
                (b'[', Some(b']')) | (b'{', Some(b'}')) => at + 2,
                _ => at + 1,
            };
            let piece = &text[at..end];
            if matches!(piece, b"]" | b"}") {
                depth -= 1;
                write(self.newline, 1);
                write(self.indent, depth);
            }
            write(piece, 1);
            if matches!(piece, b"[" | b"{" | b",") {
                depth += usize::from(piece != b",");
                write(self.newline, 1);
                write(self.indent, depth);
            } else if piece == b":" {
                write(self.space, 1);
            }
            at = end;
        }
    }

    /// The length of [`Layout::apply`]'s result.
    #[must_use]
    pub fn len_of(&self, value: JsonRef<'_>) -> usize {
        let mut len = 0_usize;
        self.each_piece(&value.text(), |piece, times| {
            len = len.saturating_add(piece.len() * times)
        });
        len
    }

    #[must_use]
    pub fn apply(&self, value: JsonRef<'_>) -> Vec<u8> {
        let mut out = Vec::new();
        self.each_piece(&value.text(), |piece, times| {
            (0..times).for_each(|_| out.extend_from_slice(piece));
        });
        out
    }
}
