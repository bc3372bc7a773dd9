//! A model session: a node's side of a link, with refusals, the halt and the client's state.

use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};

use super::checker::Operation;
use super::client::{digest, is_read, parse_key};
use super::cluster::{Obstacle, TAGS};
use super::flushes;
use super::placement::UNDECLARED;
use super::steps::{Stored, has_room};
use super::subscriber::CHANNEL;
use super::sweeps::{self, Caller};
use super::world::{Environment, Flaw};
use crate::base::Millis;
use crate::base::NodeId;
use crate::commands::gateway::gathering::GATHERING_TEXT;
use crate::commands::gateway::refusals::HALTED_TEXT;
use crate::commands::gateway::scope::Scope;
use crate::resp::{Encoder, ReplyDecoder, Value};

type Args = Vec<Bytes>;

/// The state that a home session shares with its router.
#[derive(Clone, Copy, Default)]
pub struct Identity {
    pub user: usize,
    pub is_resp3: bool,
}

enum Tracked {
    Off,
    /// The tags that the client has used since their last invalidation.
    Tags(BTreeSet<usize>),
    All,
}

pub struct Session {
    client: usize,
    identity: Identity,
    tracked: Tracked,
    /// The watched tag, and its version.
    watch: Option<(usize, u64)>,
    /// The writes since the last WAIT.
    writes: Vec<Operation>,
    node: usize,
    /// The session shares its script cache with the gateway.
    is_home: bool,
    pub input: BytesMut,
    decoder: ReplyDecoder,
    pub out: Encoder,
    is_halted: bool,
    is_asking: bool,
    /// The name of its trunk.
    trunk: i64,
    /// The gateway has given up its trunk, so no reply arrives.
    pub is_cut_off: bool,
    is_subscribed: bool,
    /// The tag whose shard channel is subscribed.
    shard_channel: Option<usize>,
    queued: Option<Vec<Args>>,
    /// The scripts that PEER SCRIPT has supplied. No flush comes between that and their use.
    supplied: BTreeSet<[u8; 40]>,
    blocked: Option<Args>,
    /// PEER GATHER, and the end of its wait.
    gathering: Option<(Args, Millis)>,
    /// The scope of PEER NARROW.
    scope: Option<Scope>,
    /// A step that [`Flaw::StepsAreAnsweredEarly`] has answered, and has not run.
    postponed: Option<Operation>,
}

fn keys(args: &Args) -> Vec<&Bytes> {
    match &args[0][..] {
        b"MGET" | b"RPOPLPUSH" => args[1..].iter().collect(),
        b"MSET" => args[1..].iter().step_by(2).collect(),
        b"EVAL" | b"EVALSHA" => vec![&args[3]],
        b"PUBLISH" => vec![&args[2]],
        b"WAIT" | b"CLIENT" | b"AUTH" | b"HELLO" => Vec::new(),
        name if name.ends_with(b"SUBSCRIBE") => Vec::new(),
        _ => vec![&args[1]],
    }
}

fn tag_of(shard_channel: &[u8]) -> usize {
    TAGS.iter().position(|tag| tag.as_bytes() == shard_channel).expect("a tag")
}

fn number(text: &[u8]) -> usize {
    String::from_utf8_lossy(text).parse().expect("a number")
}

impl Session {
    /// `login` has the numbers of the client and of its user.
    pub fn new(node: usize, is_home: bool, trunk: i64, login: &[u8]) -> Session {
        let login: Vec<_> = login.split(|&byte| byte == b' ').map(number).collect();
        let mut out = Encoder::default();
        out.serve_gateway();
        Session {
            client: login[0],
            identity: Identity { user: login[1], is_resp3: false },
            tracked: Tracked::Off,
            watch: None,
            writes: Vec::new(),
            node,
            is_home,
            input: BytesMut::new(),
            decoder: ReplyDecoder::new(),
            out,
            is_halted: false,
            is_asking: false,
            trunk,
            is_cut_off: false,
            is_subscribed: false,
            shard_channel: None,
            queued: None,
            supplied: BTreeSet::new(),
            blocked: None,
            gathering: None,
            scope: None,
            postponed: None,
        }
    }

    pub fn is_blocked(&self) -> bool {
        self.blocked.is_some() || self.gathering.is_some()
    }

    /// Answers a blocked request as if it had timed out, which [`Flaw::CancelsReplyNil`] does.
    pub fn unblock(&mut self) {
        self.blocked.take().inspect(|_| self.out.null_array());
    }

    /// Runs one request. Returns false if it has none.
    pub fn step(&mut self, env: &mut Environment) -> bool {
        if self.follow_slot(env) {
            return true;
        }
        if let Some(step) = self.postponed.take_if(|_| env.rng.chance(0.01)) {
            self.record(env, b"DEL", step);
        }
        if self.gathering.is_some() {
            return self.end_gathering(env);
        }
        if let Some(args) = self.blocked.take() {
            match self.obstacle(env, &args) {
                Some((error, _)) => self.out.refusal(error.as_bytes(), b"", None),
                None if env.rng.chance(0.05) => self.run(env, &args),
                None => self.blocked = Some(args),
            }
            return true;
        }
        let Some(request) = self.decoder.decode(&mut self.input).expect("RESP") else {
            return false;
        };
        let args = request.items().expect("an array").iter();
        let mut args: Args =
            args.map(|it| Bytes::copy_from_slice(it.text().expect("a string"))).collect();
        args[0] = args[0].to_ascii_uppercase().into();
        if args[0] == "PEER" && matches!(&args[1][..], b"ROOM" | b"TAKE" | b"PUT") {
            self.serve(env, args.split_off(1));
            self.is_asking = false;
        } else if args[0] == "PEER" && args[1] == "GATHER" {
            self.gather(env, args);
        } else if args[0] == "PEER" {
            self.peer(env, &args);
        } else {
            self.serve(env, args);
            self.is_asking &= self.queued.is_some();
        }
        true
    }

    fn gather(&mut self, env: &mut Environment, args: Args) {
        if self.is_halted {
            return self.refuse(env, (HALTED_TEXT, None), &args);
        }
        env.cluster.database.is_wanted = !env.cluster.database.is_whole();
        let holds = &mut env.checker.holds;
        match args.get(4) {
            Some(_) => holds.tally.overtaken += 1,
            None => {
                holds.tally.held += 1;
                holds.waiting.insert(self.client);
            }
        }
        let end = env.now + Millis(number(&args[3]) as u64);
        self.gathering = Some((args, end));
    }

    /// Replies to PEER GATHER, and returns true, if its wait is over.
    fn end_gathering(&mut self, env: &mut Environment) -> bool {
        let database = &mut env.cluster.database;
        let is_over = database.is_undivided() || database.is_being_spread();
        let Some((args, _)) = self.gathering.take_if(|(_, end)| is_over || env.now >= *end) else {
            database.is_wanted = true;
            return false;
        };
        env.checker.holds.waiting.remove(&self.client);
        match args.get(4) {
            Some(error) => self.out.error(error),
            None => self.out.ok(),
        }
        true
    }

    fn peer(&mut self, env: &mut Environment, args: &Args) {
        let node = &mut env.cluster.nodes[self.node];
        match &args[1][..] {
            b"RESUME" => self.is_halted = false,
            b"NEXT" => {
                self.is_asking = args[2] == "1";
                self.watch.take_if(|_| args[4] == "1");
            }
            b"STATE" => self.identity.is_resp3 = args[3] == "3",
            b"REVOKE" if env.flaw == Some(Flaw::RevocationIsIgnored) => {}
            b"REVOKE" => env.revoked.extend(args[2..].iter().map(|name| number(name) as i64)),
            b"NARROW" => self.scope = args.get(3).and_then(|it| Scope::decode(it)),
            b"ACKS" => return self.out.int(0),
            b"SCRIPT" if env.flaw == Some(Flaw::ScriptsAreIgnored) => {}
            b"SCRIPT" => {
                node.scripts.insert(digest(&args[3]));
                self.supplied.insert(digest(&args[3]));
            }
            _ => panic!("{args:?} is not modelled"),
        }
        self.out.ok();
    }

    fn serve(&mut self, env: &mut Environment, args: Args) {
        let queued = self.queued.take_if(|_| args[0] == "EXEC");
        let watch = self.watch.take_if(|_| args[0] == "EXEC");
        let is_touched = watch.is_some_and(|(tag, version)| env.checker.versions[tag] != version);
        let obstacle = match (&args[0][..], &queued) {
            _ if self.is_halted => Some((HALTED_TEXT, None)),
            _ if env.revoked.contains(&self.trunk) => Some(("TRYAGAIN revoked", None)),
            (name, _) if name.ends_with(b"UNSUBSCRIBE") && self.is_home => None,
            (b"MULTI" | b"INFO" | b"AUTH" | b"HELLO" | b"CLIENT", _) => None,
            (b"PUBLISH", _) if self.is_home => None,
            _ if self.scope.is_some() => None,
            (_, Some(queued)) => {
                let tags: BTreeSet<_> =
                    queued.iter().flat_map(keys).map(|it| parse_key(it).0.tag).collect();
                let is_outdated = tags.len() > 1 && !env.cluster.database.is_undivided();
                let outdated = is_outdated.then_some(("TRYAGAIN placement changed", None));
                queued.iter().find_map(|it| self.obstacle(env, it)).or(outdated)
            }
            _ => self.obstacle(env, &args),
        };
        if let Some(obstacle) = obstacle {
            return self.refuse(env, obstacle, &args);
        }
        if let Some(scope) = &self.scope {
            let Session { client, node, is_asking, .. } = *self;
            let caller = Caller { client, node, scope, is_asking };
            let refusal = sweeps::run(&args[0], caller, env, &mut self.out).err();
            return refusal.into_iter().for_each(|obstacle| self.refuse(env, obstacle, &args));
        }
        let refuses_script = self.lacks_script(env, &args);
        match (&args[0][..], &mut self.queued) {
            (b"MULTI", _) => {
                self.queued = Some(Vec::new());
                self.out.ok();
            }
            (b"EXEC", _) if is_touched && env.flaw != Some(Flaw::WatchIsIgnored) => {
                self.out.null_array()
            }
            (b"EXEC", _) => {
                let queued = queued.expect("MULTI came first");
                self.out.array(queued.len());
                queued.iter().for_each(|args| self.run(env, args));
            }
            (_, Some(queued)) => {
                queued.push(args);
                self.out.simple("QUEUED");
            }
            (b"INFO", _) => self.out.bulk(b"# Server\r\n"),
            (b"AUTH" | b"HELLO" | b"CLIENT", _) => self.change_state(env, &args),
            (b"WAIT", _) => {
                for write in self.writes.drain(..).filter(|_| env.flaw != Some(Flaw::WaitIsIgnored))
                {
                    env.checker.unreplicated.remove(&write);
                }
                self.out.int(1);
            }
            (name, _) if name.ends_with(b"SUBSCRIBE") => self.change_subscriptions(&args),
            (b"BLPOP", _) => self.blocked = Some(args),
            (b"EVAL", _) if args[1] == UNDECLARED && !env.cluster.database.is_undivided() => {
                self.refuse_script(env, &args)
            }
            _ if refuses_script => {
                self.refuse(env, ("NOSCRIPT here", None), &args);
            }
            _ => self.run(env, &args),
        }
    }

    /// Ends a script at its first call, which needs a whole database.
    fn refuse_script(&mut self, env: &mut Environment, args: &Args) {
        if env.cluster.database.is_being_spread() {
            return self.out.error("CROSSSLOT declared spread");
        }
        env.cluster.database.is_wanted = true;
        let (operation, _) = parse_key(&args[3]);
        if env.flaw == Some(Flaw::RefusedScriptsRun) {
            self.record(env, b"EVAL", operation);
        }
        env.checker.holds.refused.insert(operation);
        self.refuse(env, (GATHERING_TEXT, None), args);
    }

    fn change_state(&mut self, env: &mut Environment, args: &Args) {
        match &args[0][..] {
            b"AUTH" => self.identity.user = number(&args[1]),
            b"HELLO" => self.identity.is_resp3 = true,
            _ if !self.is_home && env.flaw == Some(Flaw::OnlyHomeTracks) => {}
            _ if args[3] == "BCAST" => self.tracked = Tracked::All,
            _ => self.tracked = Tracked::Tags(BTreeSet::new()),
        }
        if self.is_home {
            env.identities.insert(self.client, self.identity);
        }
        self.out.ok();
    }

    /// Reports another client's write to a tag.
    pub fn invalidate(&mut self, tag: usize) {
        let is_tracked = match &mut self.tracked {
            Tracked::Off => false,
            Tracked::Tags(tags) => tags.remove(&tag),
            Tracked::All => true,
        };
        if is_tracked && self.identity.is_resp3 {
            self.out.value(&Value::Push(vec![Value::bulk(b"invalidate"), Value::Int(tag as i64)]));
        }
    }

    fn record(&mut self, env: &mut Environment, name: &[u8], operation: Operation) {
        match is_read(name) {
            true if self.is_cut_off => {}
            true => env.checker.on_read(operation),
            false => env.checker.on_run(operation),
        }
        env.checker.check_user(operation, self.identity.user);
        let Some(tag) = operation.tag else { return };
        if let Tracked::Tags(tags) = &mut self.tracked {
            tags.insert(tag);
        }
        match name {
            b"GET" | b"MGET" => {}
            b"WATCH" => self.watch = Some((tag, env.checker.versions[tag])),
            _ => self.writes.push(operation),
        }
    }

    fn obstacle(&self, env: &Environment, args: &Args) -> Option<Obstacle> {
        if args[0] == "SSUBSCRIBE" {
            let owner = env.cluster.owner(tag_of(&args[1]));
            return (owner != self.node)
                .then(|| ("MOVED there", Some(env.cluster.nodes[owner].id)));
        }
        if flushes::number_in(args).is_some() || args[0] == "SCAN" {
            let tag = Some(flushes::tag_of(args));
            let is_split = args[0] == "SCAN" && env.cluster.migrating_tag() == tag;
            let obstacle = env.cluster.obstacle(self.node, tag, self.is_asking);
            return obstacle.or(is_split.then_some(("TRYAGAIN migrating", None)));
        }
        if keys(args).into_iter().any(|key| env.checker.has_expired(parse_key(key).0)) {
            return Some(("TRYAGAIN expired", None));
        }
        let tags: BTreeSet<_> = keys(args).into_iter().map(|key| parse_key(key).0.tag).collect();
        if tags.len() > 1 && !env.cluster.database.is_undivided() {
            assert!(
                env.cluster.database.view().moved.contains(0),
                "{args:?} has keys of several slots"
            );
            return Some(("TRYAGAIN placement changed", None));
        }
        env.cluster.obstacle(self.node, tags.into_iter().next().flatten(), self.is_asking)
    }

    fn refuse(&mut self, env: &Environment, (error, node): Obstacle, args: &Args) {
        let is_transaction = self.queued.is_some() || args[0] == "MULTI";
        self.is_halted = is_transaction || env.flaw != Some(Flaw::NoHalt);
        let node = node.map(NodeId::to_text);
        self.out.refusal(error.as_bytes(), node.as_ref().map_or(&[], |id| id), None);
    }

    fn lacks_script(&self, env: &Environment, args: &Args) -> bool {
        let mut known = env.cluster.nodes[self.node].scripts.iter().chain(&self.supplied);
        args[0] == "EVALSHA" && !self.is_home && !known.any(|sha| sha[..] == args[1])
    }

    fn run(&mut self, env: &mut Environment, args: &Args) {
        if self.lacks_script(env, args) {
            return self.out.error("NOSCRIPT here");
        }
        if flushes::number_in(args).is_some() {
            return env.checker.flushes.run(args, env.flaw, &mut env.rng, &mut self.out);
        }
        if args[0] == "SCAN" {
            return self.out.value(&sweeps::page(flushes::tag_of(args)));
        }
        let steps = ["ROOM", "TAKE", "PUT", "DEL"];
        if steps.iter().any(|name| args[0] == name) {
            return self.run_step(env, args);
        }
        let (operations, values): (Vec<_>, Vec<_>) =
            keys(args).iter().map(|it| parse_key(it)).unzip();
        operations.into_iter().for_each(|operation| self.record(env, &args[0], operation));
        match &args[0][..] {
            b"PUBLISH" => self.out.int(0),
            b"MSET" | b"WATCH" => self.out.ok(),
            b"MGET" => self.out.value(&Value::Array(values)),
            name => {
                let script = (name == b"EVAL").then(|| digest(&args[1]));
                env.cluster.nodes[self.node].scripts.extend(script);
                self.out.value(&values[0]);
            }
        }
    }

    /// Runs a command that only steps send.
    fn run_step(&mut self, env: &mut Environment, args: &Args) {
        let (step, _) = parse_key(&args[1]);
        let (steps, flaw) = (&mut env.checker.steps, env.flaw);
        match (&args[0][..], steps.stored(step)) {
            (b"ROOM", _) => {
                return match has_room(step, args[2].len()) || flaw == Some(Flaw::ProbesAlwaysPass) {
                    true => self.out.int(i64::MAX),
                    false => self.out.error("OOM full"),
                };
            }
            (b"TAKE", None) => self.out.error("ERR no such key"),
            (b"TAKE", Some(stored)) => {
                if steps.is_protected(&stored) && flaw != Some(Flaw::ProtectedKeysAreTaken) {
                    return self.out.error("CROSSSLOT protected");
                }
                if stored.size() > number(&args[2]) && flaw != Some(Flaw::SizesAreIgnored) {
                    return self.out.int(stored.size() as i64);
                }
                // The gateway's node exits while the value is on its way.
                if env.rng.chance(0.1) {
                    steps.stopped.insert(step.client);
                }
                let expiry = Value::Int(stored.expiry.max(0));
                self.out.value(&Value::Array(vec![Value::bulk(&stored.value), expiry]));
                if flaw != Some(Flaw::SourcesAreKept) {
                    steps.delete(step);
                }
            }
            (b"DEL", stored) => {
                self.out.int(stored.is_some().into());
                steps.delete(step);
            }
            _ => {
                let expiry = Some(number(&args[2]) as i64).filter(|&it| it > 0).unwrap_or(-1);
                let stored = Stored { value: args[3].to_vec(), expiry };
                if !has_room(step, stored.size()) {
                    return self.out.error("OOM full");
                }
                self.out.ok();
                if flaw != Some(Flaw::RestoresAreIgnored) {
                    steps.restore(step, stored);
                }
            }
        }
        match env.flaw {
            Some(Flaw::StepsAreAnsweredEarly) => self.postponed = Some(step),
            Some(Flaw::LastStepsAreSkipped) if steps.is_last(step) => {}
            _ => self.record(env, &args[0], step),
        }
    }

    fn change_subscriptions(&mut self, args: &Args) {
        match &args[0][..] {
            b"SUBSCRIBE" => self.is_subscribed = true,
            b"UNSUBSCRIBE" => self.is_subscribed = false,
            b"SSUBSCRIBE" => self.shard_channel = Some(tag_of(&args[1])),
            b"SUNSUBSCRIBE" => self.shard_channel = None,
            _ => {}
        }
        let kind = String::from_utf8_lossy(&args[0]).to_lowercase();
        let is_sharded = matches!(&kind[..], "ssubscribe" | "sunsubscribe");
        let count = if is_sharded { self.shard_channel.is_some() } else { self.is_subscribed };
        self.push(&kind, "", Value::Int(count.into()));
        self.out.end_pushes();
    }

    /// Ends the subscription to a shard channel whose slot has moved. Returns whether it has.
    fn follow_slot(&mut self, env: &Environment) -> bool {
        let moved = self.shard_channel.take_if(|tag| env.cluster.owner(*tag) != self.node);
        moved.inspect(|&tag| self.push("sunsubscribe", TAGS[tag], Value::Int(0))).is_some()
    }

    /// Delivers a message that is published to each channel and shard channel.
    pub fn publish(&mut self, message: &[u8], env: &Environment) {
        self.follow_slot(env);
        if self.is_subscribed {
            self.push("message", CHANNEL, Value::bulk(message));
        }
        if let Some(tag) = self.shard_channel {
            self.push("smessage", TAGS[tag], Value::bulk(message));
        }
    }

    fn push(&mut self, kind: &str, channel: &str, last: Value) {
        let items = vec![Value::bulk(kind.as_bytes()), Value::bulk(channel.as_bytes()), last];
        self.out.value(&Value::Push(items));
    }
}
