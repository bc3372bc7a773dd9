// Two socket.io servers that exchange messages through the Redis adapter. See crashes.rs.
// The adapter does not catch an error of PUBLISH, so such an error ends the process.
"use strict";

const { setTimeout: sleep } = require("node:timers/promises");
const { createAdapter } = require("@socket.io/redis-adapter");
const Redis = require("ioredis");
const { Server } = require("socket.io");

const report = (error) => console.log(String(error));
const connect = () => new Redis(process.env.REDIS_URL).on("error", report);

async function main() {
  const publisher = connect();
  const sender = new Server({ adapter: createAdapter(publisher, connect()) });
  const receiver = new Server({ adapter: createAdapter(connect(), connect()) });
  receiver.on("tick", () => console.log("received"));
  for (;;) {
    sender.emit("tick");
    sender.serverSideEmit("tick");
    // Replies keep their order, so both messages have their replies after this one.
    await publisher.ping().then(() => console.log("published"), report);
    await sleep(20);
  }
}

process.on("exit", () => console.log("exiting"));
main();
