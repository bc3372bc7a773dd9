//! Random Lua scripts: nested values, calls, errors and conversions.

use redpoll::base::Rng;
use support::Oracle;

use super::compare;
use crate::differential::pair::Pair;

const SCRIPTS: usize = 1500;
const DEPTH_MAX: usize = 4;

const LEAVES: &str = "nil true false 0 1 -7 3.75 99999999999999 1e14 -1e14 2^53 tonumber('-1') '' \
    'a' '12' '012' '+5' '-1' '0x1f' '1e3' '9007199254740993' '99999999999999999999' KEYS ARGV \
    ARGV[1] #ARGV {} {ok='fine'} {double=1.5} {big_number='123'} redis.status_reply('S')";

/// Each `@` becomes another expression.
const FORMS: &[&str] = &[
    "{@}",
    "{@, @, @}",
    "{map={field=@}}",
    "(@ or @)",
    "type(@)",
    "tonumber(@)",
    "tostring(tonumber(@))",
    "(@ + 1)",
    "(@ .. 'x')",
    "cjson.encode(@)",
    "cjson.decode(cjson.encode({@}))",
    "cmsgpack.unpack(cmsgpack.pack(@))",
    "{pcall(function() return @ end)}",
    "(@ or error('raised'))",
    "(@ and redis.error_reply('MINE went wrong'))",
    "redis.call('ECHO', @)",
    "redis.pcall('SET', KEYS[1], @, 'GET')",
    "redis.pcall('INCRBY', KEYS[1], @)",
    "redis.call('MGET', KEYS[1], @)",
    "{redis.pcall('HSET', KEYS[2], 'f', @), redis.call('HGETALL', KEYS[2])}",
    "redis.pcall('LPUSH', KEYS[2], @)",
];

fn expression(rng: &mut Rng, depth: usize) -> String {
    if depth == 0 || rng.chance(0.2) {
        let leaves: Vec<&str> = LEAVES.split(' ').collect();
        return leaves[rng.index(leaves.len())].to_owned();
    }
    let parts = FORMS[rng.index(FORMS.len())].split('@').map(str::to_owned);
    parts.reduce(|text, part| text + &expression(rng, depth - 1) + &part).expect("a form")
}

/// An EVAL for each random script.
pub fn scripts() -> Vec<Vec<Vec<u8>>> {
    let seed = std::env::var("REDPOLL_DIFF_SEED").map_or(1, |seed| seed.parse().expect("a number"));
    let mut rng = Rng::from_seed(seed);
    let command = |number: usize| {
        let protocol = 2 + rng.index(2);
        let value = expression(&mut rng, 1 + number % DEPTH_MAX);
        let script = format!("redis.setresp({protocol}) return {value}");
        let args = ["EVAL", &script, "2", "string", "hash"].into_iter();
        args.chain(std::iter::repeat_n("5", rng.index(20))).map(Vec::from).collect()
    };
    (0..SCRIPTS).map(command).collect()
}

#[test]
fn random_scripts_have_equal_replies() {
    let found = compare(Pair::start_with, Oracle::Redis70, &scripts());
    assert!(found.is_empty(), "{} differ\n{}", found.len(), found.join("\n"));
}
