import assert from "node:assert/strict";
import { EventEmitter, once } from "node:events";
import { test } from "node:test";
import { Namespace } from "../lib/kv.js";

const TTL = 3_000_000;

test("slow answers do not delay the renewals of a lock", { timeout: 30_000 }, async (context) => {
  const asked = [];
  const requests = new EventEmitter();
  // Each answer takes a third of the time to live, so the next renewal is due at once.
  context.mock.method(performance, "now", () => (asked.length * TTL) / 3);
  // A lock's timers do not keep the process alive.
  const alive = setInterval(() => {}, TTL);
  context.after(() => clearInterval(alive));
  const ask = async (request) => {
    if (asked.push(...Object.keys(request)) === 3) requests.emit("third");
    return { data: { token: 1 } };
  };

  const lock = await new Namespace(ask).lock("job", { ttl: TTL });
  await once(requests, "third");

  assert.deepEqual(asked, ["acquire", "renew", "renew"]);
  assert.ok(lock.isHeld);
  await lock.release();
});
