// BullMQ with a hash tag. The argument names what to run; see frameworks.rs.
"use strict";

const assert = require("node:assert");
const { setTimeout: sleep } = require("node:timers/promises");
const { FlowProducer, Queue, QueueEvents, Worker } = require("bullmq");

const url = new URL(process.env.REDIS_URL);
// The tag's slot is in the last of three shards.
const prefix = process.env.WITHOUT_TAGS ? "bull" : "{a}";
const options = { connection: { host: url.hostname, port: Number(url.port) }, prefix };

async function jobs() {
  const queue = new Queue("squares", options);
  const events = new QueueEvents("squares", { ...options, lastEventId: "0" });
  const worker = new Worker("squares", async (job) => job.data * job.data, options);
  const numbers = [1, 2, 3, 4, 5, 6];
  const added = await queue.addBulk(
    numbers.map((data) => ({ name: "square", data, opts: { delay: data % 2 } })),
  );
  const results = await Promise.all(added.map((job) => job.waitUntilFinished(events, 120000)));
  assert.deepStrictEqual(results, [1, 4, 9, 16, 25, 36]);
  await Promise.all([worker.close(), events.close(), queue.close()]);
  console.log("passed");
}

// Adds flows until it is killed. A job in the sense of application.rs is a round of three flows,
// each with a parent and two children. The round has run when all nine have been processed.
async function flows() {
  const fail = (error) => console.log(`wrong result: ${error}`);
  const producer = new FlowProducer(options).on("error", fail);
  // A new connection would send the scripts again.
  const client = await producer.getBackend().client;
  client.on("reconnecting", () => fail("the connection has closed"));
  const queue = new Queue("flows", options).on("error", fail);
  const unprocessed = new Map();
  const run = async ({ id, data: { round } }) => {
    if (!unprocessed.get(round)?.delete(id)) {
      fail(`${id} ran twice`);
    } else if (unprocessed.get(round).size === 0) {
      unprocessed.delete(round);
      console.log(`ran ${round}`);
    }
  };
  new Worker("flows", run, options).on("error", fail);

  for (let round = 0; ; round += 1) {
    const ids = [];
    const job = (name) => {
      const jobId = `${round}-${name}`;
      ids.push(jobId);
      return { name, queueName: "flows", data: { round }, opts: { jobId } };
    };
    const flow = (name) => ({ ...job(name), children: [job(`${name}1`), job(`${name}2`)] });
    const [single, ...bulk] = ["x", "y", "z"].map(flow);
    unprocessed.set(round, new Set(ids));
    await Promise.all([producer.add(single), producer.addBulk(bulk)]).catch(fail);
    for (const id of ids) {
      if (!(await queue.getJob(id))) {
        fail(`${id} is not stored`);
      }
    }
    console.log(`accepted ${round}`);
    // The pause limits the load, and the backlog on a busy machine.
    do {
      await sleep(80);
    } while (unprocessed.size > 2);
  }
}

({ jobs, flows })[process.argv[2]]();
