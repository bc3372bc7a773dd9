//! The parser for a monitored server's INFO reply.

use super::address::{Address, is_valid_host};
use super::group::MEMBERS_MAX;
use crate::base::{Millis, ReplId};

/// The role that a server reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Primary,
    Replica,
}

impl Role {
    /// The role's name in INFO and in events.
    pub fn text(self) -> &'static str {
        match self {
            Role::Primary => "master",
            Role::Replica => "slave",
        }
    }
}

/// The origin and size of a server's dataset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Dataset {
    pub replid: Option<ReplId>,
    /// The replication ID before the latest promotion, and the offset at that promotion.
    pub replid2: Option<ReplId>,
    pub promoted_at: Option<u64>,
    /// `None` if INFO has no keyspace section.
    has_keys: Option<bool>,
    pub is_loading: bool,
}

impl Dataset {
    pub fn is_empty(&self) -> bool {
        self.has_keys == Some(false) && !self.is_loading
    }

    /// Whether this dataset is `other` or a later state of it, such as after a promotion.
    pub fn continues(&self, other: &Dataset) -> bool {
        (self.replid.is_some() && self.replid == other.replid)
            || (self.replid2.is_some() && [other.replid, other.replid2].contains(&self.replid2))
    }

    /// Whether both come from the same replication stream.
    pub fn is_related(&self, other: &Dataset) -> bool {
        self.continues(other) || other.continues(self)
    }
}

/// The fields of INFO that a sentinel uses. A missing field has the value for a primary without
/// replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Info {
    pub run_id: Option<String>,
    pub role: Option<Role>,
    /// The replicas that the server lists.
    pub replicas: Vec<Address>,
    primary_host: Option<String>,
    primary_port: Option<u16>,
    pub is_link_up: Option<bool>,
    pub link_down_for: Millis,
    pub priority: Option<u32>,
    pub offset: Option<u64>,
    pub is_announced: Option<bool>,
    /// INFO has `shard_promise`: the durability guarantee is configured or on.
    pub has_guarantee: bool,
    /// `shard_promise` shows that the guarantee has started.
    pub has_started_guarantee: bool,
    pub dataset: Dataset,
}

impl Info {
    pub fn read(text: &[u8]) -> Info {
        let mut info = Info {
            run_id: None,
            role: None,
            replicas: Vec::new(),
            primary_host: None,
            primary_port: None,
            is_link_up: None,
            link_down_for: Millis::ZERO,
            priority: None,
            offset: None,
            is_announced: None,
            has_guarantee: false,
            has_started_guarantee: false,
            dataset: Dataset::default(),
        };
        for line in text.split(|byte| *byte == b'\n') {
            let Ok(line) = std::str::from_utf8(line) else { continue };
            if line.trim_end() == "# Keyspace" {
                info.dataset.has_keys.get_or_insert(false);
            } else if let Some((name, value)) = line.trim_end().split_once(':') {
                info.line(name, value);
            }
        }
        info
    }

    fn line(&mut self, name: &str, value: &str) {
        match name {
            "run_id" if !value.is_empty() => self.run_id = Some(value.chars().take(40).collect()),
            "role" => {
                let roles = [Role::Primary, Role::Replica];
                self.role = roles.into_iter().find(|role| role.text() == value).or(self.role);
            }
            "master_host" if is_valid_host(value) => self.primary_host = Some(value.to_owned()),
            "master_port" => self.primary_port = value.parse().ok(),
            "master_link_status" => self.is_link_up = Some(value == "up"),
            "master_link_down_since_seconds" => {
                self.link_down_for = Millis(value.parse::<u64>().unwrap_or(0).saturating_mul(1000));
            }
            "slave_priority" => self.priority = value.parse().ok(),
            "slave_repl_offset" => self.offset = value.parse().ok(),
            "shard_promise" => {
                self.has_guarantee = true;
                self.has_started_guarantee = matches!(value, "kept" | "waiting");
            }
            "replica_announced" => self.is_announced = Some(value != "0"),
            "master_replid" => self.dataset.replid = replid(value),
            "master_replid2" => self.dataset.replid2 = replid(value),
            "second_repl_offset" => {
                self.dataset.promoted_at = value.parse().ok().and_then(|n: u64| n.checked_sub(1));
            }
            "loading" => self.dataset.is_loading = value == "1",
            _ if is_numbered(name, "db") && !value.starts_with("keys=0,") => {
                self.dataset.has_keys = Some(true);
            }
            _ if is_numbered(name, "slave") && self.replicas.len() < MEMBERS_MAX => {
                self.replicas.extend(replica(value));
            }
            _ => {}
        }
    }

    /// The primary that a replica reports.
    pub fn primary(&self) -> Option<Address> {
        Some(Address::new(self.primary_host.clone()?, self.primary_port?))
    }
}

/// Whether a field's name is `prefix` followed by a number.
fn is_numbered(name: &str, prefix: &str) -> bool {
    let number = name.strip_prefix(prefix).filter(|number| !number.is_empty());
    number.is_some_and(|number| number.bytes().all(|byte| byte.is_ascii_digit()))
}

/// A replication ID; all zeros stand for none.
fn replid(value: &str) -> Option<ReplId> {
    value.parse().ok().filter(|_| value.bytes().any(|byte| byte != b'0'))
}

/// Parses a replica's line: `ip=…,port=…,…`, or `ip,port,state` from old servers.
fn replica(value: &str) -> Option<Address> {
    let field = |name: &str| value.split(',').find_map(|part| part.strip_prefix(name));
    let (host, port) = match field("ip=") {
        Some(host) => (host, field("port=")?),
        None => {
            let mut parts = value.split(',');
            (parts.next()?, parts.next()?)
        }
    };
    Address::parse(host, port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_primary_names_its_replicas() {
        let info = Info::read(
            b"# Server\r\nrun_id:0123456789012345678901234567890123456789\r\nrole:master\r\n\
              slave0:ip=10.0.0.1,port=6380,state=online,offset=1,lag=0\r\n\
              slave1:10.0.0.2,6381,online\r\nslave2:ip=10.0.0.3,port=0\r\nslave_x:ip=a,port=1\r\n",
        );
        let replicas = [Address::new("10.0.0.1", 6380), Address::new("10.0.0.2", 6381)];
        assert_eq!((info.role, &info.replicas[..]), (Some(Role::Primary), &replicas[..]));
        assert_eq!(info.run_id.expect("one").len(), 40);
    }

    #[test]
    fn a_replica_names_its_primary() {
        let info = Info::read(
            b"role:slave\nmaster_host:::1\nmaster_port:6379\nmaster_link_status:down\n\
              master_link_down_since_seconds:7\nslave_priority:25\nslave_repl_offset:99\n\
              replica_announced:0\n",
        );
        assert_eq!(info.primary(), Some(Address::new("::1", 6379)));
        assert_eq!((info.is_link_up, info.link_down_for), (Some(false), Millis(7000)));
        assert_eq!((info.priority, info.offset), (Some(25), Some(99)));
        assert_eq!(info.is_announced, Some(false));
        let nonsense = Info::read(b"role:king\nmaster_port:99999\nslave_priority:-1\n\xff:\n:\n");
        assert_eq!(nonsense, Info::read(b""));
    }
}
