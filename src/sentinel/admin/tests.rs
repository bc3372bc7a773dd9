use super::super::{Action, Environment, Input, Machine, Request, RequesterId, conf};
use crate::base::{Millis, Rng};
use crate::resp::{Encoder, Proto, Value};

struct Sentinel(Machine);

impl Sentinel {
    fn new(more: &str) -> Sentinel {
        let text = format!("sentinel monitor m 127.0.0.1 6379 2\n{more}");
        let directives = conf::directives(text.as_bytes()).expect("balanced");
        let environment =
            Environment { port: 26379, own_password: None, is_executable: |path| path == "/s" };
        let machine = Machine::load(&directives, environment, Rng::from_seed(1), Millis(0));
        Sentinel(machine.expect("valid"))
    }

    fn ask(&mut self, line: &str) -> Value {
        let args = line.split(' ').map(|arg| arg.as_bytes().to_vec()).collect();
        let mut actions = Vec::new();
        let input = Input::Request { by: RequesterId(7), request: Request::Sentinel(args) };
        self.0.step(Millis(0), input, &mut actions);
        let answer = actions.into_iter().find_map(|action| match action {
            Action::Reply { to: RequesterId(7), reply, .. } => Some(reply),
            _ => None,
        });
        answer.expect("an answer in the same step")
    }

    /// The reply in RESP2, without length prefixes and line endings.
    fn text(&mut self, line: &str) -> String {
        let mut encoder = Encoder::new(Proto::Resp2);
        encoder.value(&self.ask(line));
        let wire = String::from_utf8(encoder.into_bytes()).expect("text");
        let is_length = |line: &&str| line.len() > 1 && line.starts_with(['$', '*']);
        let texts = wire.split("\r\n").filter(|line| !is_length(line));
        texts.collect::<Vec<_>>().join(" ").trim_end().to_owned()
    }
}

#[test]
fn replies_and_errors_match_redis_sentinel() {
    let mut sentinel = Sentinel::new("");
    for (line, answer) in [
        ("master x", "-ERR No such master with that name"),
        ("get-master-addr-by-name m", "127.0.0.1 6379"),
        ("is-master-down-by-addr 127.0.0.1 6379 0 *", ":0 * :0"),
        (
            "is-master-down-by-addr 127.0.0.1 6379 x *",
            "-ERR value is not an integer or out of range",
        ),
        ("is-master-down-by-addr 127.0.0.1 6379 1 foo", ":0 foo :1"),
        ("is-master-down-by-addr 127.0.0.1 6379 1 bar", ":0 foo :1"),
        ("is-master-down-by-addr 127.0.0.1 6379 2 bar", ":0 bar :2"),
        ("is-master-down-by-addr 127.0.0.9 6379 3 bar", ":0 * :0"),
        (
            "ckquorum m",
            "-NOQUORUM 1 usable Sentinels. Not enough available Sentinels to reach the specified \
             quorum for this master",
        ),
        ("set m quorum 1", "+OK"),
        ("ckquorum m", "+OK 1 usable Sentinels. Quorum and failover authorization can be reached"),
        ("set m quorum 0", "-ERR Invalid argument '0' for SENTINEL SET 'quorum'"),
        ("set m foo 1", "-ERR Unknown option or number of arguments for SENTINEL SET 'foo'"),
        ("set m rename-command CONFIG hidden", "+OK"),
        ("config get announce-*", "announce-hostnames no announce-ip  announce-port 0"),
        ("config set foo bar", "-ERR Invalid argument 'foo' to SENTINEL CONFIG SET"),
        (
            "config set resolve-hostnames x",
            "-ERR Invalid value 'x' to SENTINEL CONFIG SET 'resolve-hostnames'",
        ),
        ("get-primary-addr-by-name m", "127.0.0.1 6379"),
        ("is-primary-down-by-addr 127.0.0.1 6379 0 *", ":0 * :0"),
        ("set m primary-reboot-down-after-period 5", "+OK"),
        ("config set announce-port 7 loglevel WARNING", "+OK"),
        ("config set announce-port 8 foo 1", "-ERR Invalid argument 'foo' to SENTINEL CONFIG SET"),
        ("config set announce-port 8 loglevel", "-ERR Missing argument 'loglevel' value"),
        (
            "config set loglevel debug LogLevel debug",
            "-ERR Duplicate argument 'LogLevel' to SENTINEL CONFIG SET",
        ),
        ("config get *-port announce-port log*", "announce-port 7 loglevel warning"),
        ("monitor a b c d", "-ERR Invalid quorum"),
        ("monitor a b 1 1", "-ERR Invalid IP address or hostname specified"),
        ("monitor m 127.0.0.1 1 1", "-ERR Duplicate master name."),
        ("monitor a 127.0.0.1 70000 1", "-ERR Invalid port number."),
        ("monitor a 127.0.0.1 1 0", "-ERR Quorum must be 1 or greater."),
        ("monitor a 127.0.0.1 1 1", "+OK"),
        ("reset *", ":2"),
        ("remove a", "+OK"),
        ("failover m", "-NOGOODSLAVE No suitable replica to promote"),
        ("simulate-failure help", "crash-after-election crash-after-promotion"),
        ("simulate-failure x", "-ERR Unknown failure simulation specified"),
        ("debug foo 1", "-ERR Unknown option or number of arguments for SENTINEL DEBUG 'foo'"),
        ("debug ping-period 0", "-ERR Invalid argument '0' for SENTINEL DEBUG 'ping-period'"),
        ("info-cache x", ""),
    ] {
        assert_eq!(sentinel.text(line), answer, "{line}");
    }
    assert_eq!(sentinel.ask("get-master-addr-by-name x"), Value::NullArray);
}

#[test]
fn a_primary_has_the_fields_that_clients_look_for() {
    let Value::Map(fields) = Sentinel::new("").ask("master m") else { panic!("a map") };
    let names = fields.iter().map(|(name, _)| name.text().expect("a name").to_vec());
    let names = String::from_utf8(names.collect::<Vec<_>>().join(&b' ')).expect("text");
    assert_eq!(
        names,
        "name ip port runid flags link-pending-commands link-refcount last-ping-sent \
         last-ok-ping-reply last-ping-reply down-after-milliseconds info-refresh role-reported \
         role-reported-time config-epoch num-slaves num-other-sentinels quorum failover-timeout \
         parallel-syncs"
    );
}

#[test]
fn scripts_are_changed_only_where_that_is_allowed() {
    let denied = Sentinel::new("").text("set m notification-script /s");
    assert!(denied.starts_with("-ERR Reconfiguration of scripts path is denied"), "{denied}");
    let mut sentinel = Sentinel::new("sentinel deny-scripts-reconfig no");
    let missing = "-ERR Notification script seems non existing or non executable";
    assert_eq!(sentinel.text("set m notification-script /x"), missing);
    assert_eq!(sentinel.text("set m notification-script /s"), "+OK");
}

/// While saves fail, the sentinel sends nothing that a restart would make it forget.
#[test]
fn vote_is_not_sent_until_it_is_saved() {
    let mut sentinel = Sentinel::new("");
    let ask = |sentinel: &mut Sentinel, epoch: &str, saves: bool| {
        let args = ["is-master-down-by-addr", "127.0.0.1", "6379", epoch, "foo"];
        let args = args.map(|arg| arg.as_bytes().to_vec()).to_vec();
        let input = Input::Request { by: RequesterId(1), request: Request::Sentinel(args) };
        let mut actions = Vec::new();
        sentinel.0.step(Millis(1), input, &mut actions);
        if let Some(at) = actions.iter().position(|a| matches!(a, Action::Persist { .. }))
            && !saves
        {
            let rest = actions.split_off(at + 1);
            actions.extend(sentinel.0.not_saved(rest));
        }
        actions.into_iter().find_map(|action| match action {
            Action::Reply { reply, .. } => Some(reply),
            _ => None,
        })
    };
    let answer = |leader: &str, epoch| {
        let items = vec![Value::Int(0), Value::bulk(leader.as_bytes()), Value::Int(epoch)];
        Some(Value::Array(items))
    };
    assert_eq!(ask(&mut sentinel, "1", false), answer("*", 0));
    assert_eq!(ask(&mut sentinel, "1", true), answer("*", 0), "it is not saved yet");
    assert_eq!(ask(&mut sentinel, "2", true), answer("foo", 2));
}

#[test]
fn new_group_takes_the_defaults_of_sentinel_debug() {
    let mut sentinel = Sentinel::new("");
    sentinel.ask("debug default-down-after 123 default-failover-timeout 456");
    sentinel.ask("monitor n 127.0.0.1 6380 2");
    let group = sentinel.text("master n");
    assert!(group.contains("down-after-milliseconds 123 "), "{group}");
    assert!(group.contains("failover-timeout 456 "), "{group}");
}
