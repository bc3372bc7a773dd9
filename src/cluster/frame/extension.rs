//! Ping extensions: typed records after the gossip entries.
//!
//! A record is `length u32, type u16, reserved u16, data`; the length counts these eight bytes and
//! is a multiple of eight.

use std::net::{Ipv4Addr, Ipv6Addr};

use super::decode::{FrameError, Reader};
use crate::base::{Millis, NodeId, Release, ReplId};
use crate::cluster::succession::{Floor, REPLIDS_MAX};

const RECORD_HEADER_LEN: usize = 8;
/// The maximum length of a hostname, a human-readable node name or a zone.
const NAME_MAX: usize = 255;

const HOSTNAME: u16 = 0;
const NODENAME: u16 = 1;
const FORGOTTEN: u16 = 2;
const SHARD_ID: u16 = 3;
/// Valkey and Redis 8 use this type for different records, which differ in length.
const CLIENT_IPV4_OR_SECRET: u16 = 4;
const CLIENT_IPV6: u16 = 5;
const CLIENT_PORT: u16 = 6;
const CLIENT_TLS_PORT: u16 = 7;
const ZONE: u16 = 8;
/// redpoll's own types, far from those of Redis and Valkey.
const REPLID: u16 = 0x7270;
const FLOOR: u16 = 0x7271;
const RELEASE: u16 = 0x7272;

const SECRET_LEN: usize = 40;
const ID_LEN: usize = 40;

/// A supported ping extension. The decoder skips other types.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Extension {
    Hostname(String),
    /// A human-readable node name, used only in logs (Redis 7.2+).
    Nodename(String),
    /// The sender has blacklisted this node after CLUSTER FORGET (Redis 7.2+).
    Forgotten {
        node: NodeId,
        ttl_s: u64,
    },
    /// The sender's shard ID (Redis 7.2+).
    ShardId(ReplId),
    /// The parts of the sender's announcement for clients (Valkey 8 and 9).
    ClientIpv4(Ipv4Addr),
    ClientIpv6(Ipv6Addr),
    ClientPort(u16),
    ClientTlsPort(u16),
    Zone(String),
    /// Redis 8's internal secret. Its value is discarded, and redpoll never sends this record.
    RedisSecret,
    /// The replication ID of the sending replica. It has none while it loads its files.
    Replid(Option<ReplId>),
    /// A primary's floor, and the time since it was last known to be in force.
    Floor {
        primary: NodeId,
        age: Millis,
        floor: Floor,
    },
    /// The release that the sender runs.
    Release(Release),
}

impl Extension {
    fn wire_type(&self) -> u16 {
        match self {
            Extension::Hostname(_) => HOSTNAME,
            Extension::Nodename(_) => NODENAME,
            Extension::Forgotten { .. } => FORGOTTEN,
            Extension::ShardId(_) => SHARD_ID,
            Extension::ClientIpv4(_) | Extension::RedisSecret => CLIENT_IPV4_OR_SECRET,
            Extension::ClientIpv6(_) => CLIENT_IPV6,
            Extension::ClientPort(_) => CLIENT_PORT,
            Extension::ClientTlsPort(_) => CLIENT_TLS_PORT,
            Extension::Zone(_) => ZONE,
            Extension::Replid(_) => REPLID,
            Extension::Floor { .. } => FLOOR,
            Extension::Release(_) => RELEASE,
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let mut data = match self {
            Extension::Hostname(text) | Extension::Nodename(text) | Extension::Zone(text) => {
                format!("{text}\0").into_bytes()
            }
            Extension::ClientIpv4(ip) => format!("{ip}\0").into_bytes(),
            Extension::ClientIpv6(ip) => format!("{ip}\0").into_bytes(),
            Extension::ClientPort(port) | Extension::ClientTlsPort(port) => {
                port.to_be_bytes().to_vec()
            }
            Extension::RedisSecret => vec![0xff; SECRET_LEN],
            Extension::Forgotten { node, ttl_s } => {
                [&node.to_text()[..], &ttl_s.to_be_bytes()].concat()
            }
            Extension::ShardId(shard) => shard.to_text().to_vec(),
            Extension::Replid(replid) => replid.iter().flat_map(|it| it.to_text()).collect(),
            Extension::Floor { primary, age, floor } => {
                let mut data = primary.to_text().to_vec();
                data.extend([age.0, floor.offset].into_iter().flat_map(u64::to_be_bytes));
                data.extend(floor.replids.iter().flat_map(|it| it.to_text()));
                data
            }
            Extension::Release(Release { major, minor }) => {
                [major.to_be_bytes(), minor.to_be_bytes()].concat()
            }
        };
        data.resize(data.len().next_multiple_of(8), 0);
        let len = u32::try_from(RECORD_HEADER_LEN + data.len()).expect("names are short");
        out.extend_from_slice(&len.to_be_bytes());
        out.extend_from_slice(&self.wire_type().to_be_bytes());
        out.extend_from_slice(&[0, 0]);
        out.extend_from_slice(&data);
    }

    /// Decodes one record; `None` if its type is unknown or its name is unusable.
    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Option<Extension>, FrameError> {
        let offset = reader.offset();
        let bad = FrameError::BadExtension { offset };
        let len = reader.u32()? as usize;
        let kind = reader.u16()?;
        reader.skip(2)?;
        if len < RECORD_HEADER_LEN || !len.is_multiple_of(8) {
            return Err(bad);
        }
        let data = reader.take(len - RECORD_HEADER_LEN)?;
        let mut fields = Reader::new(data);
        Ok(match kind {
            HOSTNAME => name(data).map(Extension::Hostname),
            NODENAME => name(data).map(Extension::Nodename),
            FORGOTTEN => {
                let node = fields.node_id().map_err(|_| bad)?;
                let ttl_s = fields.u64().map_err(|_| bad)?;
                Some(Extension::Forgotten { node, ttl_s })
            }
            SHARD_ID => {
                let id = data.get(..40).ok_or(bad)?;
                Some(Extension::ShardId(ReplId::from_text(id).map_err(|_| bad)?))
            }
            CLIENT_IPV4_OR_SECRET if data.len() >= SECRET_LEN => Some(Extension::RedisSecret),
            CLIENT_IPV4_OR_SECRET => {
                name(data).and_then(|ip| ip.parse().ok()).map(Extension::ClientIpv4)
            }
            CLIENT_IPV6 => name(data).and_then(|ip| ip.parse().ok()).map(Extension::ClientIpv6),
            CLIENT_PORT => fields.u16().ok().map(Extension::ClientPort),
            CLIENT_TLS_PORT => fields.u16().ok().map(Extension::ClientTlsPort),
            ZONE => name(data).map(Extension::Zone),
            REPLID => Some(Extension::Replid(replids(data).ok_or(bad)?.first().copied())),
            FLOOR => Some(floor(&mut fields).ok_or(bad)?),
            RELEASE => Some(release(&mut fields).ok_or(bad)?),
            _ => None,
        })
    }
}

fn floor(fields: &mut Reader<'_>) -> Option<Extension> {
    let primary = fields.node_id().ok()?;
    let age = Millis(fields.u64().ok()?);
    let offset = fields.u64().ok()?;
    let replids = replids(fields.take(fields.rest()).ok()?)?;
    Some(Extension::Floor { primary, age, floor: Floor { offset, replids } })
}

fn release(fields: &mut Reader<'_>) -> Option<Extension> {
    let major = fields.u16().ok()?;
    let minor = fields.u16().ok()?;
    Some(Extension::Release(Release { major, minor }))
}

fn replids(data: &[u8]) -> Option<Vec<ReplId>> {
    data.chunks(ID_LEN).take(REPLIDS_MAX).map(|text| ReplId::from_text(text).ok()).collect()
}

/// Whether a name is valid in `nodes.conf`: at most 255 printable ASCII characters, without spaces,
/// commas or equals signs.
#[must_use]
pub fn is_name(name: &[u8]) -> bool {
    let is_allowed = |byte: &u8| byte.is_ascii_graphic() && *byte != b',' && *byte != b'=';
    name.len() <= NAME_MAX && name.iter().all(is_allowed)
}

/// Decodes a NUL-terminated name, if it satisfies [`is_name`]. An invalid name does not invalidate
/// the frame, because some server versions let operators announce names with spaces.
fn name(data: &[u8]) -> Option<String> {
    let name = &data[..data.iter().position(|&byte| byte == 0)?];
    is_name(name).then(|| name.iter().map(|&byte| char::from(byte)).collect())
}
