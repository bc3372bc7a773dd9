//! Random scripts: one that the proof accepts must use only declared keys when it runs.

use super::*;
use crate::base::Rng;

/// Every argument of every command is a key.
struct AllKeys;

impl CommandKeys for AllKeys {
    fn key_positions(&self, call: CallSite<'_>) -> Option<Vec<usize>> {
        Some((1..call.args.len()).collect())
    }

    fn needs_whole_keyspace(&self, _: &[u8]) -> bool {
        false
    }

    fn cleanup_by(&self, _: &[u8]) -> Option<crate::script::Cleanup> {
        None
    }
}

/// In the rules of the grammar, `V` is a variable, `E` an expression and `S` a statement.
const VARIABLES: &str = "a | b | f | a | b | f | unpack | arg";
const LEAVES: &str = "KEYS[1] | KEYS[2] | a | b | f | arg | KEYS | 'x' | nil | unpack(KEYS)";
const EXPRESSIONS: &str = "V | V[1] | (E) | E or E | E and E | V(E) | V(E, E) | {E} | ipairs(V) \
    | unpack(V) | ARGV | redis.call | rawset | function(V) S return E end | function(...) S end \
    | pcall | redis | select(2, E) | assert(E) | table.concat(V)";
const STATEMENTS: &str = "local V = E | local V, V = E | local V, V = E, E | V = E | V, V = E, E \
    | V[1] = E | V(E) | V(E, 1, E) | pcall(E, E) | do S; S end | if E then S else S end \
    | for i = 1, 2 do S; S end | for V, V in ipairs(KEYS) do S; S end | local function V(V) S end \
    | function V(V, V) S end | repeat S until E or true | redis.call('c', E) | redis.call('c', V) \
    | redis.call('c', V[1]) | pcall(redis.call, 'c', E) | V(redis.call, 'c', E) | V.call('c', E)";

fn expand(rule: &str, depth: u32, rng: &mut Rng) -> String {
    let mut text = String::new();
    for (at, symbol) in rule.char_indices() {
        let is_in_name = rule[..at].ends_with(|it: char| it.is_ascii_uppercase());
        let choices = match symbol {
            _ if is_in_name => "",
            'V' => VARIABLES,
            'E' if depth == 0 || rng.below(2) == 0 => LEAVES,
            'E' => EXPRESSIONS,
            'S' if depth == 0 => "redis.call('c', V) | V = E",
            'S' => STATEMENTS,
            _ => "",
        };
        let choices: Vec<&str> = choices.split('|').collect();
        match choices[rng.index(choices.len())].trim() {
            "" => text.push(symbol),
            choice => text += &expand(choice, depth.saturating_sub(1), rng),
        }
    }
    text
}

#[test]
fn random_scripts_that_are_proved_use_only_declared_keys() {
    let mut bench = Bench::new();
    let mut rng = Rng::from_seed(1);
    let mut with_calls = 0;
    let outline = "local a, b, f, arg = KEYS[1], KEYS, type, KEYS[2] S; S; S; redis.call('c', E)";
    for _ in 0..5_000 {
        let script = expand(outline, 4, &mut rng);
        if !Proof::of(script.as_bytes(), &AllKeys).is_closed(OwnedRequest::default().as_raw()) {
            continue;
        }
        bench.host.polls_left = 2;
        bench.run(&script, Proto::Resp2);
        let used = std::mem::take(&mut bench.host.arguments);
        assert!(used.iter().all(|key| key == b"k1" || key == b"k2"), "{script}");
        with_calls += usize::from(!used.is_empty());
    }
    assert!(with_calls > 40, "only {with_calls} scripts were proved and called a command");
}

/// A new global may lead to commands or catch errors, which `Value::of_global` must then know.
#[test]
fn proof_knows_every_global() {
    let script = "local names = {} for name in pairs(_G) do names[#names + 1] = name end
        table.sort(names) return table.concat(names, ' ')";
    let reviewed = "ARGV KEYS _G _VERSION __redis__err__handler __server__err__handler assert bit \
        cjson cmsgpack collectgarbage coroutine error gcinfo getmetatable ipairs load loadstring \
        math next os pairs pcall rawequal rawget rawset redis select server setmetatable string \
        struct table tonumber tostring type unpack xpcall";
    assert_eq!(Bench::new().run(script, Proto::Resp2), format!("\"{reviewed}\""));
}
