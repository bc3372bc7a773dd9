// A reader on node-redis with client-side caching. crashes.rs describes the output.
"use strict";

const { setTimeout: sleep } = require("node:timers/promises");
const { createClient } = require("redis");

const client = createClient({ url: process.env.REDIS_URL, RESP: 3, clientSideCache: { ttl: 0 } });

function read(key) {
  const result = client.get(key).then(
    (value) => (value === null ? "missed" : `read ${value}`),
    (error) => `failed ${error}`,
  );
  return Promise.race([result, sleep(2000, "failed with a timeout")]);
}

async function main() {
  await client.on("error", (error) => console.log(String(error))).connect();
  for (let number = 0; ; number += 1) {
    for (const tag of "abc") {
      for (const key of [tag, `{${tag}}${number}`]) {
        console.log(`${tag} ${await read(key)}`);
      }
    }
    await sleep(20);
  }
}

main();
