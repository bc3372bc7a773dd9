//! The contexts in which a request runs, and how the test sends it in each.

use std::io::ErrorKind;

use support::grammar::Grammar;
use support::{Value, call_pipelined, encode, eventually};

use crate::combinations::case::{Case, Request, request};
use crate::combinations::nodes::Nodes;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Context {
    Plain,
    /// Between writes to another key, in one batch where the command allows that.
    Pipelined,
    Multi,
    MultiWithKey,
    Script,
    ScriptWithKey,
    /// The script does not declare the request's keys.
    ScriptUndeclared,
    ScriptInMulti,
    Function,
    /// The client blocks, and another client's write serves it.
    Served,
}

const SCRIPT: &str = "return redis.pcall(unpack(ARGV))";
const SCRIPT_WITH_KEY: &str = "redis.call('APPEND', KEYS[#KEYS], 'a') \
    local reply = redis.pcall(unpack(ARGV)) redis.call('APPEND', KEYS[#KEYS], 'b') return reply";
pub const LIBRARY: &str = "#!lua name=combinations\n\
    redis.register_function('run', function(keys, args) \
        redis.call('APPEND', keys[#keys], 'a') return redis.pcall(unpack(args)) end)";

/// The last reply of a case.
const END: &[u8] = b"end of the case";

impl Context {
    pub const ALL: [Context; 10] = [
        Context::Plain,
        Context::Pipelined,
        Context::Multi,
        Context::MultiWithKey,
        Context::Script,
        Context::ScriptWithKey,
        Context::ScriptUndeclared,
        Context::ScriptInMulti,
        Context::Function,
        Context::Served,
    ];

    pub fn suits(self, command: &Grammar) -> bool {
        self != Context::Served || command.blocking
    }
}

/// The requests that run the case's request in its context.
fn requests(case: &Case) -> Vec<Request> {
    let line = |line: &str| request(line, &case.other_key, b"");
    let own = case.request.clone();
    let other = line("APPEND K x");
    let with_other = [&case.keys[..], std::slice::from_ref(&case.other_key)].concat();
    let script = |command: &str, body: &str, keys: &[Vec<u8>]| {
        let head = [command.into(), body.into(), keys.len().to_string().into()];
        [&head[..], keys, &case.request].concat()
    };
    match case.context {
        Context::Plain | Context::Served => vec![own],
        Context::Pipelined => vec![other.clone(), own.clone(), own, other],
        Context::Multi => vec![line("MULTI"), own, line("EXEC")],
        Context::MultiWithKey => vec![line("MULTI"), other.clone(), own, other, line("EXEC")],
        Context::Script => vec![script("EVAL", SCRIPT, &case.keys)],
        Context::ScriptWithKey => vec![script("EVAL", SCRIPT_WITH_KEY, &with_other)],
        Context::ScriptUndeclared => {
            vec![script("EVAL", &format!("{SCRIPT_WITH_KEY} "), &with_other[case.keys.len()..])]
        }
        Context::ScriptInMulti => {
            vec![line("MULTI"), other, script("EVAL", SCRIPT, &case.keys), line("EXEC")]
        }
        Context::Function => vec![script("FCALL", "run", &with_other)],
    }
}

/// Runs a case and reads all its replies. Returns whether none of them is an error.
///
/// # Panics
/// If the node does not answer.
pub fn run(case: &Case, nodes: &mut Nodes) -> bool {
    let mut bytes = if case.is_resp3 { encode(&["HELLO", "3"]) } else { Vec::new() };
    bytes.extend(requests(case).iter().flat_map(|request| encode(request)));
    // RESET leaves every mode that the request may have entered. After CLIENT REPLY SKIP, the first
    // one has no reply.
    bytes.extend([encode(&["RESET"]), encode(&["RESET"]), encode(&[b"ECHO", END])].concat());
    let id = (case.context == Context::Served).then(|| nodes.client.run("CLIENT ID").int());
    // A closed connection shows when the replies are read.
    nodes.client.send(&bytes).ok();
    if let Some(id) = id {
        serve(case, nodes, id);
    }
    let mut is_accepted = true;
    loop {
        match nodes.client.read() {
            Ok(Value::Bulk(reply)) if reply == END => break,
            Ok(reply) => is_accepted &= !has_error(&reply),
            Err(error) => {
                assert!(
                    !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::InvalidData),
                    "{error}"
                );
                if !["quit", "client|kill"].contains(&case.command.as_str()) {
                    nodes.expect_client_over_output_limit();
                }
                nodes.client = nodes.primary.client();
                return false;
            }
        }
    }
    if case.command == "client|kill" {
        nodes.client = nodes.primary.client();
    }
    is_accepted
}

/// Waits until the client is blocked or answered, then writes to its keys.
fn serve(case: &Case, nodes: &Nodes, id: i64) {
    let mut other = nodes.primary.client();
    eventually("the client is blocked or answered", || {
        let line = other.run(&format!("CLIENT LIST ID {id}")).text();
        line.is_empty() || line.contains(" flags=b") || line.contains(" cmd=echo")
    });
    call_pipelined(&mut other, &borrowed(&case.wake_up));
    // A write of the wrong type, or one before the requested ID, does not serve the client.
    other.run(&format!("CLIENT UNBLOCK {id}"));
}

pub fn borrowed(requests: &[Request]) -> Vec<Vec<&[u8]>> {
    requests.iter().map(|request| request.iter().map(Vec::as_slice).collect()).collect()
}

fn has_error(reply: &Value) -> bool {
    match reply {
        Value::Array(items) => items.iter().any(Value::is_error),
        other => other.is_error(),
    }
}
