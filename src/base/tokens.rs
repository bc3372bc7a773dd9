//! Splitting and quoting of arguments in redis.conf lines and inline requests.

/// The error for an unclosed quote, or a closing quote that is not followed by whitespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Unbalanced quotes in configuration line")]
pub struct Unbalanced;

/// Splits a line into tokens.
///
/// Tokens are separated by blanks. `"…"` keeps blanks and supports the escapes `\n \r \t \b \a
/// \xHH` and `\` before any other byte; `'…'` keeps blanks and supports only `\'`. A quote may open
/// inside a token. Vertical tabs and form feeds are blanks between tokens but do not end a bare
/// one: odd, but that is how a Redis server reads them. O(length).
///
/// # Errors
/// When quotes are not balanced.
pub fn split(line: &[u8]) -> Result<Vec<Vec<u8>>, Unbalanced> {
    let mut tokens = Vec::new();
    let mut rest = line;
    loop {
        let start = rest.iter().position(|byte| !is_blank(*byte)).unwrap_or(rest.len());
        rest = &rest[start..];
        if rest.is_empty() {
            return Ok(tokens);
        }
        let mut token = Vec::new();
        rest = read_token(rest, &mut token)?;
        tokens.push(token);
    }
}

/// The offset of a trailing comment: the first unquoted token after whitespace that starts with
/// `#`. The text before it has balanced quotes.
#[must_use]
pub fn find_comment(line: &[u8]) -> Option<usize> {
    let mut rest = line;
    loop {
        let start = rest.iter().position(|byte| !is_blank(*byte))?;
        let at = line.len() - rest.len() + start;
        if at > 0 && rest[start] == b'#' {
            return Some(at);
        }
        rest = read_token(&rest[start..], &mut Vec::new()).ok()?;
    }
}

fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t'..=b'\r')
}

/// Reads one token from the start of `rest` and returns what follows it.
fn read_token<'a>(mut rest: &'a [u8], token: &mut Vec<u8>) -> Result<&'a [u8], Unbalanced> {
    loop {
        match rest {
            [] | [b' ' | b'\t' | b'\n' | b'\r', ..] => return Ok(rest),
            [quote @ (b'"' | b'\''), after @ ..] => {
                let after = match quote {
                    b'"' => read_double(after, token)?,
                    _ => read_single(after, token)?,
                };
                return match after {
                    [next, ..] if !is_blank(*next) => Err(Unbalanced),
                    _ => Ok(after),
                };
            }
            [byte, after @ ..] => {
                token.push(*byte);
                rest = after;
            }
        }
    }
}

fn read_double<'a>(mut rest: &'a [u8], token: &mut Vec<u8>) -> Result<&'a [u8], Unbalanced> {
    loop {
        let (byte, after) = match rest {
            [] => return Err(Unbalanced),
            [b'"', after @ ..] => return Ok(after),
            [b'\\', b'x', high, low, after @ ..]
                if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() =>
            {
                (hex_digit(*high) << 4 | hex_digit(*low), after)
            }
            [b'\\', escaped, after @ ..] => (unescape(*escaped), after),
            [byte, after @ ..] => (*byte, after),
        };
        token.push(byte);
        rest = after;
    }
}

fn read_single<'a>(mut rest: &'a [u8], token: &mut Vec<u8>) -> Result<&'a [u8], Unbalanced> {
    loop {
        let (byte, after) = match rest {
            [] => return Err(Unbalanced),
            [b'\'', after @ ..] => return Ok(after),
            [b'\\', b'\'', after @ ..] => (b'\'', after),
            [byte, after @ ..] => (*byte, after),
        };
        token.push(byte);
        rest = after;
    }
}

fn hex_digit(digit: u8) -> u8 {
    match digit {
        b'0'..=b'9' => digit - b'0',
        _ => digit.to_ascii_lowercase() - b'a' + 10,
    }
}

fn unescape(escaped: u8) -> u8 {
    match escaped {
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'b' => 0x08,
        b'a' => 0x07,
        other => other,
    }
}

/// The token in double quotes; [`split`] reads it back unchanged.
#[must_use]
pub fn quote(token: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(token.len() + 2);
    out.push(b'"');
    for byte in token {
        match byte {
            b'\\' | b'"' => out.extend([b'\\', *byte]),
            b'\n' => out.extend(b"\\n"),
            b'\r' => out.extend(b"\\r"),
            b'\t' => out.extend(b"\\t"),
            0x07 => out.extend(b"\\a"),
            0x08 => out.extend(b"\\b"),
            b' '..=b'~' => out.push(*byte),
            other => out.extend(format!("\\x{other:02x}").into_bytes()),
        }
    }
    out.push(b'"');
    out
}

/// The token as it is if [`split`] reads it back unchanged, and in quotes otherwise.
#[must_use]
pub fn quote_if_needed(token: &[u8]) -> Vec<u8> {
    let plain = |byte: &u8| (b'!'..=b'~').contains(byte) && !matches!(byte, b'"' | b'\'' | b'\\');
    let bare = !token.is_empty() && token[0] != b'#' && token.iter().all(plain);
    if bare { token.to_vec() } else { quote(token) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_split_as_a_redis_server_splits_them() {
        let cases: &[(&str, &[&str])] = &[
            ("", &[]),
            ("  \t\x0b\x0c ", &[]),
            ("PING", &["PING"]),
            (" PING  a\tb ", &["PING", "a", "b"]),
            ("PING a\rb", &["PING", "a", "b"]),
            ("PING\x0ba", &["PING\x0ba"]),
            ("PING \"a b\"", &["PING", "a b"]),
            ("PING a\"b c\"", &["PING", "ab c"]),
            ("PING 'a\\'b\\n'", &["PING", "a'b\\n"]),
            ("\"\\x41\\n\\r\\t\\b\\a\\z\\xzz\\\"\"", &["A\n\r\t\x08\x07zxzz\""]),
            ("PING \"\" ''", &["PING", "", ""]),
            ("\"\\x4\"", &["x4"]),
            ("'a\\\\b'", &["a\\\\b"]),
            ("PING \"a\rb\"", &["PING", "a\rb"]),
            ("a\0b", &["a\0b"]),
        ];
        for (line, tokens) in cases {
            let found = split(line.as_bytes()).expect("balanced");
            assert!(
                found.iter().map(Vec::as_slice).eq(tokens.iter().map(|w| w.as_bytes())),
                "{line:?}"
            );
        }
    }

    #[test]
    fn unbalanced_quotes_are_refused() {
        for line in
            ["\"a", "'a", "\"a\"b", "a\"b\"'c'", "a'b'c", "a\\\"b", "\"a\\", "\"\\x4", "'\\'"]
        {
            assert_eq!(split(line.as_bytes()), Err(Unbalanced), "{line:?}");
        }
    }

    #[test]
    fn quoting_is_undone_by_splitting() {
        let all: Vec<u8> = (0..=255).collect();
        for token in [all.as_slice(), b"", b"#x", b"a b", b"plain", b"'", b"\\n"] {
            for quoted in [quote(token), quote_if_needed(token)] {
                assert_eq!(split(&quoted), Ok(vec![token.to_vec()]), "{}", quoted.escape_ascii());
            }
        }
        assert_eq!(quote_if_needed(b"127.0.0.1"), b"127.0.0.1");
        assert!(split(b"\"a\"b").is_err());
    }
}
