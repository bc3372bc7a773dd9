// As moving_client.py, through ioredis. Arguments: patient|strict TAG,TAG,… PORT…
"use strict";

const assert = require("node:assert");
const fs = require("node:fs");
const Redis = require("ioredis");

const isPatient = process.argv[2] === "patient";
const tags = process.argv[3].split(",");
const ports = process.argv.slice(4).map(Number);
const patienceMillis = 120_000;

// ioredis does not follow a MOVED inside a transaction, of which nothing has happened then.
function wasElsewhere(error) {
  const causes = error.previousErrors ?? [];
  return causes.some(({ message }) => message.startsWith("MOVED"));
}

async function ask(what) {
  const deadline = Date.now() + patienceMillis;
  for (;;) {
    try {
      return await what();
    } catch (error) {
      const isRefused = isPatient && error instanceof Redis.ReplyError;
      if ((!isRefused && !wasElsewhere(error)) || Date.now() > deadline) throw error;
    }
  }
}

async function transaction(cluster, tag) {
  const results = await cluster.multi().incr(`{${tag}}:a`).incr(`{${tag}}:b`).exec();
  return results.map(([error, result]) => {
    if (error) throw error;
    return result;
  });
}

// Everything once, for the n-th time.
async function work(cluster, tag, n) {
  const key = (name) => `{${tag}}:${name}`;
  const expect = async (expected, what) => {
    assert.deepStrictEqual(await ask(what), expected, `${tag}: ${what}`);
  };
  await expect(n, () => cluster.incr(key("count")));
  await expect(n, () => cluster.lpush(key("list"), n));
  const newest = [String(n), String(n - 1)].slice(0, n);
  await expect(newest, () => cluster.lrange(key("list"), 0, 1));
  const member = `member${n % 50}`;
  await ask(() => cluster.zadd(key("zset"), n, member));
  const best = [member, String(n)];
  await expect(best, () => cluster.zrevrange(key("zset"), 0, 0, "WITHSCORES"));
  await expect(Math.min(n, 50), () => cluster.zcard(key("zset")));
  await expect("OK", () => cluster.mset(key("x"), n, key("y"), n));
  await expect([String(n), String(n)], () => cluster.mget(key("x"), key("y")));
  await expect([n, n], () => transaction(cluster, tag));
  await expect(n, () => cluster.countUp(key("scripted"), key("hash"), n));
  await expect(String(n), () => cluster.hget(key("hash"), "count"));
}

function tlsOptions() {
  const directory = process.env.CERTIFICATES;
  if (!directory) return {};
  const read = (name) => fs.readFileSync(`${directory}/${name}`);
  const tls = { ca: read("ca.crt"), cert: read("node.crt"), key: read("node.key") };
  return { redisOptions: { tls } };
}

async function main() {
  let isEnded = false;
  process.stdin.on("end", () => (isEnded = true)).resume();
  const nodes = ports.map((port) => ({ host: "127.0.0.1", port }));
  const cluster = new Redis.Cluster(nodes, tlsOptions());
  cluster.on("error", () => {});
  const lua = "redis.call('HSET', KEYS[2], 'count', ARGV[1]) return redis.call('INCR', KEYS[1])";
  cluster.defineCommand("countUp", { numberOfKeys: 2, lua });
  let rounds = 0;
  while (!isEnded) {
    rounds += 1;
    await Promise.all(tags.map((tag) => work(cluster, tag, rounds)));
    if (rounds === 1) console.log("ready");
  }
  console.log("passed");
  cluster.disconnect();
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
