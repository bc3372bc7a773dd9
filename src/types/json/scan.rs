//! The boundaries of values in minimal text. Except for [`plain_end`], the functions rely on its
//! validity.

/// The position of the first quote, backslash or control character from `at` on, or the length.
#[inline]
pub(super) fn plain_end(text: &[u8], mut at: usize) -> usize {
    const ONES: u64 = u64::MAX / 255;
    // Sets the high bit of the first byte that is below `limit`, and of no earlier byte.
    let below = |word: u64, limit: u64| word.wrapping_sub(ONES * limit) & !word & (ONES << 7);
    while let Some(chunk) = text[at..].first_chunk() {
        let word = u64::from_le_bytes(*chunk);
        let equal = |byte: u8| below(word ^ (ONES * u64::from(byte)), 1);
        let found = below(word, 0x20) | equal(b'"') | equal(b'\\');
        if found != 0 {
            return at + found.trailing_zeros() as usize / 8;
        }
        at += 8;
    }
    at + text[at..].iter().take_while(|byte| !matches!(byte, b'"' | b'\\' | ..0x20)).count()
}

/// The position after the string whose opening quote is at `start`.
#[inline]
pub(super) fn string_end(text: &[u8], start: usize) -> usize {
    let mut at = plain_end(text, start + 1);
    while text[at] == b'\\' {
        at = plain_end(text, at + 2);
    }
    at + 1
}

/// The position after the child that begins at `at`.
fn child_end(text: &[u8], mut at: usize) -> usize {
    let mut depth = 0;
    loop {
        match text[at] {
            b'"' => {
                at = string_end(text, at);
                continue;
            }
            b',' | b']' | b'}' if depth == 0 => return at,
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth -= 1,
            _ => {}
        }
        at += 1;
    }
}

/// The children of a value, each with its escaped name. An array's children have an empty name.
pub struct TextChildren<'a> {
    text: &'a [u8],
    at: usize,
}

impl<'a> TextChildren<'a> {
    pub(super) fn of(text: &'a [u8]) -> TextChildren<'a> {
        let is_container = matches!(text[0], b'[' | b'{');
        TextChildren { text, at: if is_container { 1 } else { text.len() } }
    }
}

impl<'a> Iterator for TextChildren<'a> {
    type Item = (&'a [u8], &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        let text = self.text;
        if self.at + 1 >= text.len() {
            return None;
        }
        let mut name: &[u8] = &[];
        if text[0] == b'{' {
            let end = string_end(text, self.at);
            name = &text[self.at + 1..end - 1];
            self.at = end + 1;
        }
        let value = &text[self.at..child_end(text, self.at)];
        self.at += value.len() + 1;
        Some((name, value))
    }
}
