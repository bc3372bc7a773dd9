//! The size of the primary's data, from its INFO. Redis and Valkey have the same fields.

use super::PrimaryLink;
use crate::resp::encode_command;
use crate::server::replication::receive::{LinkError, Wire};

/// The longest INFO that is read. A node with 256 databases sends about 20 KB.
const INFO_BYTES_MAX: usize = 256 * 1024;

/// The primary's answer to INFO.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// `bytes` is the memory that counts toward the primary's `maxmemory`.
    Dataset { bytes: u64, has_keys: bool },
    /// The replication user may not run INFO.
    Forbidden,
    /// The primary is unreachable, or does not have its data at present.
    Unavailable,
}

impl Answer {
    fn parse(info: &str) -> Answer {
        let field = |name| info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        let number = |name| field(name)?.parse::<u64>().ok();
        let has_data = field("loading") != Some("1") && field("master_link_status") != Some("down");
        let Some(used) = number("used_memory").filter(|_| has_data) else {
            return Answer::Unavailable;
        };
        Answer::Dataset {
            bytes: used.saturating_sub(number("mem_not_counted_for_evict").unwrap_or(0)),
            has_keys: info.lines().any(|line| line.starts_with("db") && line.contains(":keys=")),
        }
    }
}

impl PrimaryLink {
    /// Sends INFO to the primary, on a connection of its own.
    pub(super) async fn ask_primary(&mut self) -> Result<Answer, LinkError> {
        let is_tls = self.server.settings.load().tls_replication;
        let (host, port) = self.choose_address(is_tls).ok_or(LinkError::Closed)?;
        let mut wire = self.dial(&host, port, is_tls).await?;
        if let Some((user, password)) = self.login() {
            let args = [Some(&b"AUTH"[..]), user.as_deref(), Some(&password[..])];
            // If the login fails, so does INFO.
            call(&mut wire, &args.into_iter().flatten().collect::<Vec<_>>()).await?;
        }
        let head = call(&mut wire, &[b"INFO"]).await?;
        if head.starts_with("-NOPERM") {
            return Ok(Answer::Forbidden);
        }
        let length = head.strip_prefix('$').and_then(|length| length.parse::<usize>().ok());
        let length =
            length.filter(|length| *length <= INFO_BYTES_MAX).ok_or(LinkError::Protocol)?;
        while wire.buffer.len() < length {
            wire.read().await?;
        }
        Ok(Answer::parse(&String::from_utf8_lossy(&wire.buffer[..length])))
    }
}

/// Sends a command, and returns the first line of its reply.
async fn call(wire: &mut Wire, args: &[&[u8]]) -> Result<String, LinkError> {
    wire.write(&encode_command(args)).await?;
    loop {
        if let Some(line) = wire.take_line()? {
            return Ok(String::from_utf8_lossy(&line).into_owned());
        }
        wire.read().await?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_counts_only_if_the_primary_has_its_data() {
        let info = "used_memory_rss:1\r\nused_memory:90\r\nmem_not_counted_for_evict:20\r\n";
        let parse = |more: &str| Answer::parse(&format!("{info}{more}\r\n"));
        assert_eq!(parse("loading:0"), Answer::Dataset { bytes: 70, has_keys: false });
        assert_eq!(parse("db3:keys=1,expires=0"), Answer::Dataset { bytes: 70, has_keys: true });
        assert_eq!(["loading:1", "master_link_status:down"].map(parse), [Answer::Unavailable; 2]);
    }
}
