// Checks of `client` and `cluster`. examples.py appends them to each JavaScript example.
import assert from "node:assert";
import { setTimeout as sleep } from "node:timers/promises";

for (const key of ["a", "b", "c"]) {
  await client.set(key, "1");
  assert.strictEqual(await cluster.incr(key), 2);
}
for (const connection of [client, cluster]) {
  // examples.py kills the connection. A resent BLPOP would return an element.
  await assert.rejects((connection.blpop ?? connection.blPop).call(connection, "{b}list", 0));
  // The client reconnects, and removes that element.
  while (!(await connection.del("{b}list").catch(() => 0))) {
    await sleep(20);
  }
}
process.exit(0);
