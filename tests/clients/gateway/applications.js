// The Node applications. The argument names one; application.rs describes the output.
"use strict";

const assert = require("node:assert");
const { setTimeout: sleep } = require("node:timers/promises");

const name = process.argv[2];
const url = process.env.REDIS_URL;
const address = { host: new URL(url).hostname, port: Number(new URL(url).port) };
const report = (error) => console.log(String(error));
// These keys start on three different shards.
const keys = ["a", "b", "c"].map((tag) => `{${tag}}${name}`);

async function produce(submit) {
  for (let number = 0; ; number += 1) {
    await submit(number).then(() => console.log(`accepted ${number}`), report);
    await sleep(80);
  }
}

function write(call) {
  return produce(async (number) => {
    const value = String(number);
    const [, , values] = await Promise.all([
      call("RPUSH", `${keys[number % 3]}:jobs`, value),
      call("MSET", ...keys.flatMap((key) => [key, value])),
      call("MGET", ...keys),
    ]);
    if (values.join() !== [value, value, value].join()) {
      console.log(`wrong values ${values} after MSET of ${value}`);
    }
  });
}

const applications = {
  BullMQ() {
    const { Queue, Worker } = require("bullmq");
    const run = async (job) => console.log(`ran ${job.data.number}`);
    // With the defaults, a job whose fetch lost its reply waits for up to a minute.
    const recovery = { lockDuration: 10000, stalledInterval: 1000, maxStalledCount: 10 };
    new Worker("jobs", run, { connection: address, ...recovery }).on("error", report);
    const queue = new Queue("jobs", { connection: address }).on("error", report);
    return produce(async (number) => {
      while (number % 5 === 0 && (await queue.getWaitingCount()) > 2) {
        await sleep(200);
      }
      await queue.add("job", { number });
    });
  },

  ioredis() {
    const Redis = require("ioredis");
    const client = new Redis(url).on("error", report);
    // The library would otherwise hide a closed connection.
    client.on("reconnecting", () => report("reconnecting"));
    return write((...args) => client.call(...args));
  },

  async "node-redis"() {
    const client = await require("redis").createClient({ url }).on("error", report).connect();
    return write((...args) => client.sendCommand(args));
  },

  async cluster() {
    const ioredis = new (require("ioredis").Cluster)([address]);
    const nodeRedis = require("redis").createCluster({ rootNodes: [{ url }] });
    await nodeRedis.connect();
    for (const key of keys) {
      await ioredis.set(key, 1);
      assert.strictEqual(await nodeRedis.incr(key), 2);
    }
    await Promise.all([ioredis.quit(), nodeRedis.close()]);
  },
};

applications[name]();
