//! Request counting without parsing. A load generator sends requests of one shape per connection,
//! so counting lines is enough.

/// The reply to a two-argument request such as GET: a value of 64 bytes.
const VALUE: &[u8] = b"$64\r\nvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvvv\r\n";

/// The request boundaries of one connection.
#[derive(Default)]
pub struct Requests {
    /// The lines received of an incomplete request.
    lines: usize,
    /// The lines per request and the reply; `None` before the first request.
    each: Option<(usize, &'static [u8])>,
}

impl Requests {
    /// Adds an answer to `out` for every request that ends in `bytes`.
    pub fn answer(&mut self, bytes: &[u8], out: &mut Vec<u8>) {
        let (each, reply) = *self.each.get_or_insert_with(|| shape(bytes));
        self.lines += bytes.iter().filter(|byte| **byte == b'\n').count();
        for _ in 0..self.lines / each {
            out.extend_from_slice(reply);
        }
        self.lines %= each;
    }
}

/// The lines per request and the reply. A request has one header line and two lines per argument.
fn shape(bytes: &[u8]) -> (usize, &'static [u8]) {
    let digits = bytes.iter().skip(1).take_while(|byte| byte.is_ascii_digit());
    let words = digits.fold(0, |words, digit| words * 10 + usize::from(digit - b'0'));
    let reply = match words {
        1 => b"+PONG\r\n",
        2 => VALUE,
        _ => b"+OK\r\n".as_slice(),
    };
    (1 + 2 * words, reply)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_request_gets_one_reply_however_it_is_split() {
        let one = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n";
        for cut in 4..one.len() * 3 {
            let (all, mut out, mut requests) = (one.repeat(3), Vec::new(), Requests::default());
            requests.answer(&all[..cut], &mut out);
            requests.answer(&all[cut..], &mut out);
            assert_eq!(out, b"+OK\r\n".repeat(3), "cut at {cut}");
        }
    }
}
