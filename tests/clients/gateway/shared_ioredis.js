// An application on ioredis with its defaults: one connection, whose unanswered requests the library
// resends after a close. For each shard's tag, it increments a counter and prints `TAG read COUNT` or
// `TAG failed ERROR`.
"use strict";

const { setTimeout: sleep } = require("node:timers/promises");
const Redis = require("ioredis");

const client = new Redis(process.env.REDIS_URL);
client.on("close", () => console.log("connection closed"));

async function count(tag) {
  for (;;) {
    const result = await client.incr(tag).then(
      (value) => `read ${value}`,
      (error) => `failed ${error}`,
    );
    console.log(`${tag} ${result}`);
    await sleep(10);
  }
}

[..."abc"].forEach(count);
