// As sentinel_client.py, through ioredis.
"use strict";

const readline = require("node:readline");
const Redis = require("ioredis");
const { again, ports } = require("./failover_story.js");

async function main() {
  const client = new Redis({
    sentinels: ports.map((port) => ({ host: "127.0.0.1", port })),
    name: "m",
    commandTimeout: 2000,
    connectTimeout: 2000,
    failoverDetector: true,
    sentinelRetryStrategy: () => 50,
    retryStrategy: () => 50,
  });
  client.on("error", () => {});
  // ioredis stops reconnecting if +switch-master arrives while it asks a sentinel for the primary.
  client.on("end", () => client.connect().catch(() => {}));
  await again(() => client.set("ioredis", "before"));
  console.log("ready");
  const lines = readline.createInterface({ input: process.stdin });
  for await (const line of lines) {
    await again(() => client.set("ioredis", line));
    console.log("wrote", line);
  }
  process.exit(0);
}

main();
