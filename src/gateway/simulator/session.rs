//! A model session: a node's side of a link, with refusals, the fence, MULTI and scripts.

use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};

use super::client::{digest, parse_key};
use super::cluster::Obstacle;
use super::world::{Environment, Flaw};
use crate::base::NodeId;
use crate::resp::{Encoder, ReplyDecoder, Value};

type Args = Vec<Bytes>;

pub struct Session {
    node: usize,
    /// The session shares its script cache with the gateway.
    is_home: bool,
    pub input: BytesMut,
    decoder: ReplyDecoder,
    pub out: Encoder,
    is_fenced: bool,
    is_asking: bool,
    pub is_subscribed: bool,
    queued: Option<Vec<Args>>,
    /// The scripts that PEER SCRIPT has supplied. No flush comes between that and their use.
    supplied: BTreeSet<[u8; 40]>,
    blocked: Option<Args>,
}

fn keys(args: &Args) -> Vec<&Bytes> {
    match &args[0][..] {
        b"MGET" => args[1..].iter().collect(),
        b"MSET" => args[1..].iter().step_by(2).collect(),
        b"EVAL" | b"EVALSHA" => vec![&args[3]],
        b"PUBLISH" => vec![&args[2]],
        b"SUBSCRIBE" => Vec::new(),
        _ => vec![&args[1]],
    }
}

impl Session {
    pub fn new(node: usize, is_home: bool) -> Session {
        let mut out = Encoder::default();
        out.serve_gateway();
        Session {
            node,
            is_home,
            input: BytesMut::new(),
            decoder: ReplyDecoder::new(),
            out,
            is_fenced: false,
            is_asking: false,
            is_subscribed: false,
            queued: None,
            supplied: BTreeSet::new(),
            blocked: None,
        }
    }

    pub fn is_blocked(&self) -> bool {
        self.blocked.is_some()
    }

    /// Runs one request. Returns false if it has none.
    pub fn step(&mut self, env: &mut Environment) -> bool {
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
        let args: Args =
            args.map(|it| Bytes::copy_from_slice(it.text().expect("a string"))).collect();
        if args[0] == "PEER" {
            self.peer(env, &args);
        } else {
            self.serve(env, args);
            self.is_asking &= self.queued.is_some();
        }
        true
    }

    fn peer(&mut self, env: &mut Environment, args: &Args) {
        let node = &mut env.cluster.nodes[self.node];
        match &args[1][..] {
            b"RESUME" => self.is_fenced = false,
            b"NEXT" => self.is_asking = args[2] == "1",
            b"SCRIPT" if node.is_old => return self.out.error("ERR unknown subcommand"),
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
        let obstacle = match (&args[0][..], &queued) {
            _ if self.is_fenced => Some(("TRYAGAIN fenced", None)),
            (b"MULTI" | b"INFO", _) => None,
            (_, Some(queued)) => queued.iter().find_map(|it| self.obstacle(env, it)),
            _ => self.obstacle(env, &args),
        };
        if let Some(obstacle) = obstacle {
            return self.refuse(env, obstacle, &args);
        }
        let refuses_script = !env.cluster.nodes[self.node].is_old && self.lacks_script(env, &args);
        match (&args[0][..], &mut self.queued) {
            (b"MULTI", _) => {
                self.queued = Some(Vec::new());
                self.out.ok();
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
            (b"BLPOP", _) => self.blocked = Some(args),
            _ if refuses_script => {
                self.refuse(env, ("NOSCRIPT here", None), &args);
            }
            _ => self.run(env, &args),
        }
    }

    fn obstacle(&self, env: &Environment, args: &Args) -> Option<Obstacle> {
        let tags: BTreeSet<_> = keys(args).into_iter().map(|key| parse_key(key).0.tag).collect();
        assert!(tags.len() <= 1, "{args:?} has keys of several slots");
        env.cluster.obstacle(self.node, tags.into_iter().next().flatten(), self.is_asking)
    }

    fn refuse(&mut self, env: &Environment, (error, node): Obstacle, args: &Args) {
        let is_transaction = self.queued.is_some() || args[0] == "MULTI";
        self.is_fenced = is_transaction || env.flaw != Some(Flaw::NoFence);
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
        let (operations, values): (Vec<_>, Vec<_>) =
            keys(args).iter().map(|it| parse_key(it)).unzip();
        operations.into_iter().for_each(|operation| env.checker.on_run(operation));
        match &args[0][..] {
            b"SUBSCRIBE" => {
                self.is_subscribed = true;
                self.push("subscribe", Value::Int(1));
                self.out.end_pushes();
            }
            b"PUBLISH" => self.out.int(0),
            b"MSET" => self.out.ok(),
            b"MGET" => self.out.value(&Value::Array(values)),
            name => {
                let script = (name == b"EVAL").then(|| digest(&args[1]));
                env.cluster.nodes[self.node].scripts.extend(script);
                self.out.value(&values[0]);
            }
        }
    }

    pub fn push(&mut self, kind: &str, last: Value) {
        let items = vec![Value::bulk(kind.as_bytes()), Value::bulk(b"news"), last];
        self.out.value(&Value::Push(items));
    }
}
