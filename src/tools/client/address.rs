//! Node addresses, and `redis://` URLs.

use std::fmt;
use std::net::ToSocketAddrs;
use std::str::FromStr;

use super::link::Login;

pub const DEFAULT_PORT: u16 = 6379;

/// The host and port on which a node accepts clients.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address {
    pub host: String,
    pub port: u16,
}

impl Address {
    pub fn new(host: impl Into<String>, port: u16) -> Address {
        Address { host: host.into(), port }
    }

    /// The IP addresses that the host resolves to. IPv4 comes first: most nodes listen on it.
    pub fn places(&self) -> Vec<Address> {
        let found = (self.host.as_str(), self.port).to_socket_addrs();
        let mut found: Vec<_> = found.into_iter().flatten().collect();
        found.sort_by_key(std::net::SocketAddr::is_ipv6);
        found.into_iter().map(|place| Address::new(place.ip().to_string(), place.port())).collect()
    }
}

impl FromStr for Address {
    type Err = String;

    /// Reads `host:port`; an IPv6 address may be in brackets.
    fn from_str(text: &str) -> Result<Address, String> {
        if text.contains("://") {
            // The command-line parser has already replaced valid node URLs by their addresses.
            // Parse this URL to report why it is invalid.
            text.parse::<Url>()?;
        }
        let wrong = || format!("{:?} is not host:port, such as 127.0.0.1:7001", redacted(text));
        let (host, port) = text.rsplit_once(':').ok_or_else(wrong)?;
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        let port = port.parse().ok().filter(|port| *port != 0).ok_or_else(wrong)?;
        if host.is_empty() || host.contains(char::is_whitespace) || host.contains(['@', '/']) {
            return Err(wrong());
        }
        Ok(Address::new(host, port))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self.host.contains(':') {
            true => format!("[{}]:{}", self.host, self.port),
            false => format!("{}:{}", self.host, self.port),
        };
        out.pad(&text)
    }
}

/// A server and how to log in to it: `redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]`, the same
/// with `valkey://`, or `HOST:PORT`. `rediss://` and `valkeys://` select TLS. Errors never contain
/// the password.
#[derive(Clone, Debug)]
pub struct Url {
    pub address: Address,
    pub login: Login,
    pub database: Option<u32>,
    pub is_tls: bool,
}

impl FromStr for Url {
    type Err = String;

    fn from_str(text: &str) -> Result<Url, String> {
        let Some((scheme, rest)) = text.split_once("://") else {
            let address = text.parse()?;
            let login = Login::default();
            return Ok(Url { address, login, database: None, is_tls: false });
        };
        let is_tls = match scheme.to_ascii_lowercase().as_str() {
            "redis" | "valkey" => false,
            "rediss" | "valkeys" => true,
            _ => {
                return Err(
                    "a URL must start with redis:// or valkey://, or rediss:// for TLS".into()
                );
            }
        };
        // The last `@` ends the credentials, so a password needs no escape for `@` or `/`.
        let (login, rest) = match rest.rsplit_once('@') {
            Some((credentials, rest)) => (parse_credentials(credentials)?, rest),
            None => (Login::default(), rest),
        };
        let (server, database) = rest.split_once('/').unwrap_or((rest, ""));
        let database = Some(database).filter(|number| !number.is_empty()).map(str::parse::<u32>);
        let database = database.transpose().map_err(|_| "the URL's database is not a number")?;
        let server = match server {
            "" => format!("127.0.0.1:{DEFAULT_PORT}"),
            _ if server.starts_with(':') => format!("127.0.0.1{server}"),
            _ if server.ends_with(']') || !server.contains(':') => {
                format!("{server}:{DEFAULT_PORT}")
            }
            _ => server.to_owned(),
        };
        let address = server.parse().map_err(|_| "the URL has no valid host and port")?;
        Ok(Url { address, login, database, is_tls })
    }
}

/// Reads `USER:PASSWORD`, `:PASSWORD` or, as redis-cli does, a lone `PASSWORD`.
fn parse_credentials(text: &str) -> Result<Login, String> {
    let (user, password) = text.split_once(':').unwrap_or(("", text));
    let user = Some(percent_decode(user)?).filter(|user| !user.is_empty());
    // A user with `nopass` logs in with any password, so an empty one is sent.
    let password = Some(percent_decode(password)?).filter(|it| user.is_some() || !it.is_empty());
    Ok(Login { user, password, ..Login::default() })
}

fn percent_decode(text: &str) -> Result<String, &'static str> {
    const INVALID: &str = "the URL's credentials have invalid percent-encoding; write % as %25";
    let mut bytes = text.bytes();
    let mut decoded = Vec::with_capacity(text.len());
    while let Some(byte) = bytes.next() {
        if byte == b'%' {
            let mut digit = || char::from(bytes.next()?).to_digit(16);
            let (high, low) = digit().zip(digit()).ok_or(INVALID)?;
            decoded.push((high * 16 + low) as u8);
        } else {
            decoded.push(byte);
        }
    }
    String::from_utf8(decoded).map_err(|_| "the URL's credentials are not UTF-8")
}

/// An argument of the command line for a message, without anything that may be credentials.
fn redacted(arg: &str) -> String {
    match arg.rsplit_once('@') {
        Some((_, server)) => format!("***@{server}"),
        None if arg.contains("://") => "***".to_owned(),
        None => arg.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_give_address_login_and_database() {
        let cases = [
            ("h:1", "h:1", None, None, None),
            ("redis://h", "h:6379", None, None, None),
            ("redis://:7/", "127.0.0.1:7", None, None, None),
            ("valkey://[::1]/3", "[::1]:6379", None, None, Some(3)),
            ("redis://pw@h:1", "h:1", None, Some("pw"), None),
            ("redis://:p@/:w@h:1", "h:1", None, Some("p@/:w"), None),
            ("redis://u:@h:1", "h:1", Some("u"), Some(""), None),
            ("REDIS://a%3Ab:%c3%a9%25@[::1]:1/0", "[::1]:1", Some("a:b"), Some("é%"), Some(0)),
        ];
        for (text, address, user, password, database) in cases {
            let url: Url = text.parse().expect(text);
            assert_eq!((url.address.to_string().as_str(), url.database), (address, database));
            assert_eq!(
                (url.login.user.as_deref(), url.login.password.as_deref()),
                (user, password)
            );
        }
    }

    #[test]
    fn errors_about_urls_omit_the_password() {
        let invalid = [
            "rediss://:sesame@h:x",
            "http://:sesame@h",
            "redis://:sesame%2@h",
            "redis://:sesame%ff@h",
            "redis://:sesame@h:0",
            "redis://:sesame@h/x",
            "redis://admin:sesame",
            "admin:sesame@h:1",
        ];
        for text in invalid {
            assert!(!text.parse::<Url>().expect_err(text).contains("sesame"), "{text}");
            assert!(!text.parse::<Address>().expect_err(text).contains("sesame"), "{text}");
        }
    }

    #[test]
    fn host_names_are_resolved() {
        assert_eq!(Address::new("localhost", 7).places()[0], Address::new("127.0.0.1", 7));
        assert_eq!(Address::new("no such host", 7).places(), []);
    }

    #[test]
    fn addresses_are_read_as_they_are_shown() {
        let cases = [
            ("127.0.0.1:7001", "127.0.0.1", "127.0.0.1:7001"),
            ("cache-1.example:6379", "cache-1.example", "cache-1.example:6379"),
            ("[::1]:7001", "::1", "[::1]:7001"),
            ("::1:7001", "::1", "[::1]:7001"),
        ];
        for (text, host, shown) in cases {
            let address: Address = text.parse().expect(text);
            assert_eq!((address.host.as_str(), address.to_string().as_str()), (host, shown));
        }
        for wrong in ["", "7001", ":7001", "host:", "host:0", "host:70000", "a b:1"] {
            assert!(wrong.parse::<Address>().is_err(), "{wrong}");
        }
    }
}
