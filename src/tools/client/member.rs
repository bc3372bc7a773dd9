//! Parser for CLUSTER NODES, as redpoll, Redis and Valkey print it: one line per node.

use super::address::Address;
use crate::base::{NodeId, Slot, SlotSet};

/// One line of CLUSTER NODES: a node as the answering node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub id: NodeId,
    pub address: Address,
    pub bus_port: Option<u16>,
    pub is_myself: bool,
    pub is_replica: bool,
    /// A replica's primary. `None` for a primary, and for a replica whose primary was forgotten.
    pub primary: Option<NodeId>,
    /// False with `cluster-replica-no-failover`.
    pub may_fail_over: bool,
    pub health: Health,
    pub connected: bool,
    pub config_epoch: u64,
    pub slots: SlotSet,
    /// Slots in migrating or importing state. Only a node's own line lists them.
    pub open: Vec<OpenSlot>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    Fine,
    /// PFAIL: the answering node has not heard from it for the node timeout.
    Suspected,
    /// FAIL: a majority of the primaries agrees that it is down.
    Failed,
    /// The answering node has no address for it.
    Unknown,
    /// The handshake is not complete, so the ID is a random placeholder.
    Handshake,
}

/// An *open* slot, as redis-cli calls it: one in MIGRATING or IMPORTING state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenSlot {
    pub slot: Slot,
    pub direction: Direction,
}

/// The state of an open slot, with the other node of its migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Migrating to the given node.
    To(NodeId),
    /// Importing from the given node.
    From(NodeId),
}

impl Member {
    pub fn is_primary(&self) -> bool {
        !self.is_replica
    }

    pub fn has_address(&self) -> bool {
        !self.address.host.is_empty() && self.address.port != 0
    }

    /// The node's name in messages: its address, or its ID if it has no address.
    pub fn name(&self) -> String {
        if self.has_address() { self.address.to_string() } else { self.id.to_string() }
    }
}

/// Parses a reply to CLUSTER NODES. Returns `None` if a line is malformed, because a skipped line
/// could hide the owner of some slots.
pub fn parse(text: &str) -> Option<Vec<Member>> {
    let members: Option<Vec<Member>> =
        text.lines().filter(|line| !line.trim().is_empty()).map(parse_line).collect();
    members.filter(|members| members.iter().any(|member| member.is_myself))
}

/// The addresses in a reply to CLUSTER NODES that have a hostname, each with that name.
pub fn hostnames(text: &str) -> impl Iterator<Item = (Address, &str)> {
    text.lines().filter_map(|line| {
        let endpoint = line.split(' ').nth(1)?;
        let hostname = endpoint.split(',').nth(1).filter(|name| !name.is_empty())?;
        Some((parse_endpoint(endpoint)?.0, hostname))
    })
}

/// When the node that sent this reply to CLUSTER NODES last heard from `id`, as a Unix time.
pub fn last_pong_millis(text: &str, id: NodeId) -> Option<u64> {
    let id = id.to_string();
    let fields = text.lines().find(|line| line.starts_with(&id))?.split_ascii_whitespace().rev();
    let mut fields = fields.skip_while(|field| !matches!(*field, "connected" | "disconnected"));
    fields.nth(2)?.parse().ok()
}

fn parse_line(line: &str) -> Option<Member> {
    let fields: Vec<&str> = line.split_ascii_whitespace().collect();
    // An announced address can contain spaces, so the fields are counted from the link state.
    let link = fields.iter().rposition(|field| matches!(*field, "connected" | "disconnected"))?;
    let (head, slots) = fields.split_at(link + 1);
    let [id, endpoint @ .., flags, primary, _ping, _pong, epoch, link] = head else { return None };
    let has = |flag: &str| flags.split(',').any(|known| known == flag);
    let (address, bus_port) = parse_endpoint(&endpoint.join(" "))?;
    let is_replica = has("slave") || has("replica");
    let lacks_address = address.host.is_empty() || address.port == 0;
    let mut member = Member {
        id: id.parse().ok()?,
        address,
        bus_port,
        is_myself: has("myself"),
        is_replica,
        primary: primary.parse().ok().filter(|_| is_replica),
        may_fail_over: !has("nofailover"),
        health: match () {
            () if has("handshake") => Health::Handshake,
            () if has("noaddr") || (lacks_address && !has("myself")) => Health::Unknown,
            () if has("fail") => Health::Failed,
            () if has("fail?") => Health::Suspected,
            () => Health::Fine,
        },
        connected: *link == "connected",
        config_epoch: epoch.parse().ok().or_else(|| epoch.parse().ok().map(i64::cast_unsigned))?,
        slots: SlotSet::empty(),
        open: Vec::new(),
    };
    slots.iter().try_for_each(|text| parse_slots(&mut member, text))?;
    Some(member)
}

/// Parses `ip:port[@bus_port][,hostname[,name=value]...]`. The IP address can be empty.
fn parse_endpoint(text: &str) -> Option<(Address, Option<u16>)> {
    let before_comma = |text| str::split(text, ',').next().unwrap_or_default();
    let address = |text: &str| {
        let (host, port) = text.rsplit_once(':')?;
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        Some(Address::new(host, port.parse().ok()?))
    };
    let with_bus_port = text.match_indices('@').find_map(|(at, _)| {
        // A server prints port + 10000 even if that is not a valid port.
        let bus_port: u32 = before_comma(&text[at + 1..]).parse().ok()?;
        Some((address(&text[..at])?, u16::try_from(bus_port).ok().filter(|port| *port != 0)))
    });
    with_bus_port.or_else(|| Some((address(before_comma(text))?, None)))
}

/// Parses `n`, `a-b`, `[n->-id]` or `[n-<-id]`. Other entries in brackets claim no slot, and are
/// skipped.
fn parse_slots(member: &mut Member, text: &str) -> Option<()> {
    let slot = |text: &str| text.parse().ok().and_then(Slot::new);
    if let Some(open) = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')) {
        let open = |arrow: &str, direction: fn(NodeId) -> Direction| {
            let (number, id) = open.split_once(arrow)?;
            Some(OpenSlot { slot: slot(number)?, direction: direction(id.parse().ok()?) })
        };
        member.open.extend(open("->-", Direction::To).or_else(|| open("-<-", Direction::From)));
        return Some(());
    }
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (first, last) = (slot(first)?, slot(last)?);
    (first.number()..=last.number()).filter_map(Slot::new).for_each(|slot| {
        member.slots.insert(slot);
    });
    Some(())
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const TEXT: &str = "\
07c37dfeb235213a872192d90877d0cd55635b91 127.0.0.1:30004@31004,host-4 slave \
e7d1eecce10fd6bb5eb35b9f99a514335d9ba9ca 0 1426238317239 4 connected
67ed2db8d677e59ec4a4cefb06858cf2a1a89fa1 ::1:30002@31002 master,fail? - 0 1426238316232 2 \
disconnected 5461-10922 16000
e7d1eecce10fd6bb5eb35b9f99a514335d9ba9ca :30001@31001 myself,master - 0 0 1 connected 0-5460 \
[77->-67ed2db8d677e59ec4a4cefb06858cf2a1a89fa1] [93-<-292f8b365bb7edb5e285caf0b7e6ddc7265d2f4f]
";

    #[test]
    fn lines_of_real_servers_are_understood() {
        let members = parse(TEXT).expect("lines");
        let [replica, suspected, myself] = members.as_slice() else { panic!("{members:?}") };
        assert_eq!(replica.primary, Some(myself.id));
        assert_eq!((replica.address.port, replica.bus_port), (30004, Some(31004)));
        assert_eq!(suspected.address.host, "::1");
        assert_eq!((suspected.health, suspected.connected), (Health::Suspected, false));
        assert_eq!(suspected.slots.len(), 5463);
        assert_eq!(last_pong_millis(TEXT, suspected.id), Some(1_426_238_316_232));
        assert!(myself.is_myself && myself.address.host.is_empty());
        assert_eq!(myself.open[0].direction, Direction::To(suspected.id));
        assert_matches!(myself.open[1].direction, Direction::From(_));
    }

    #[test]
    fn truncated_or_corrupt_text_does_not_panic() {
        for end in 0..TEXT.len() {
            let _ = parse(&TEXT[..end]);
            let _ = parse(&TEXT.replace(&TEXT[end..=end], "]"));
        }
        assert_eq!(parse("no such thing"), None);
        assert_eq!(parse(""), None, "the answering node is always listed");
    }

    fn peer(endpoint: &str, rest: &str) -> Member {
        parse_line(&format!("{} {endpoint} {rest}", "a".repeat(40))).expect(endpoint)
    }

    #[test]
    fn every_form_of_endpoint_is_parsed() {
        for (endpoint, host, port, bus_port) in [
            ("10.0.0.1:7000", "10.0.0.1", 7000, None),
            ("10.0.0.1:7000@17000,", "10.0.0.1", 7000, Some(17000)),
            ("fe80::1%eth0:7000@17000,a.example", "fe80::1%eth0", 7000, Some(17000)),
            ("[::1]:7000@17000,,tls-port=0,client-ipv6=::1,nodename=a@1", "::1", 7000, Some(17000)),
            ("a.example:60000@70000", "a.example", 60000, None),
            ("odd, connected @host:7000@17000", "odd, connected @host", 7000, Some(17000)),
            (":0@0", "", 0, None),
        ] {
            let member = peer(endpoint, "master - 0 0 1 connected 7");
            assert_eq!((member.address, member.bus_port), (Address::new(host, port), bus_port));
            assert_eq!(member.slots.len(), 1);
        }
    }

    #[test]
    fn lines_of_a_damaged_cluster_are_parsed() {
        let orphan = peer("h:1@2", "slave,fail,nofailover - 0 0 0 disconnected");
        assert!(!orphan.is_primary() && orphan.primary.is_none() && !orphan.may_fail_over);
        assert_eq!(orphan.health, Health::Failed);
        let lost = peer(":0@0", "master,fail,noaddr - 1 1 18446744073709551615 disconnected 0-9");
        assert_eq!((lost.health, lost.slots.len()), (Health::Unknown, 10));
        assert_eq!(lost.name(), "a".repeat(40));
        assert_eq!(peer("h:1@2", "handshake - 0 0 0 connected").health, Health::Handshake);
        assert_eq!(peer("h:1@2", "noflags - 0 0 -1 connected").config_epoch, u64::MAX);
        let newer = peer("h:1@2", "master,future - 0 0 1 connected 5 [6-9-?-future]");
        assert_eq!((newer.health, newer.slots.len(), newer.open.len()), (Health::Fine, 1, 0));
    }
}
