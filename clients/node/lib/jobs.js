import { AsyncLocalStorage } from "node:async_hooks";
import { setTimeout as sleep } from "node:timers/promises";
import { ApoloError, ConflictError, UnrecoverableError, textOf, traceOf } from "./errors.js";
import { increment, put } from "./kv.js";
import { count, flag, millis, only, text, wrong } from "./options.js";

/** @import * as Api from "../index.js" */
/** @import { Connection, Frame } from "./connection.js" */
/** @typedef {{ job: number, queue: string, cancelled: AbortController, isEnding?: boolean, work?: Promise<void> }} Run */

const AT_ONCE = 16;
const BUSY_MS = 100;
const PRIORITIES = ["high", "normal", "low"];
/** For a request that has the same effect if it is sent twice. */
const IDEMPOTENT = { repeats: true, changes: true };

/** The event whose handler runs. @type {AsyncLocalStorage<{ origin: object, isOver: () => boolean }>} */
export const handledEvent = new AsyncLocalStorage();

function eventOrigin() {
  const event = handledEvent.getStore();
  if (!event) {
    throw new ApoloError("malformed", "`oncePerEvent` only works in a handler of `subscribe`; elsewhere, use `once`");
  }
  // Another process may have handled the event since. Then the cluster no longer knows the event's jobs.
  if (event.isOver()) throw new ConflictError("conflict", "the connection that brought the event has ended, so it comes again");
  return event.origin;
}

/** @param {unknown} at */
function date(at) {
  const time = at?.valueOf();
  if (time !== undefined && !Number.isFinite(time)) throw wrong("at", "a valid Date, or milliseconds since 1970", at);
  return millis("at", time);
}

/** @param {string} queue @param {string} name @param {unknown} data @param {Api.JobOptions} [options] */
function toAdd(queue, name, data, options) {
  const { delay, at, priority, attempts, once, oncePerEvent } =
    only(options, ["delay", "at", "priority", "attempts", "once", "oncePerEvent"]);
  if (priority !== undefined && !PRIORITIES.includes(priority)) throw wrong("priority", '"high", "normal" or "low"', priority);
  const start = { delayMs: millis("delay", delay), at: date(at) };
  const origin = flag("oncePerEvent", oncePerEvent) ? eventOrigin() : undefined;
  const repetition = { attempts: count("attempts", attempts), once, oncePerEvent: origin };
  return { queue, name, data, priority, ...start, ...repetition };
}

/** @implements {Api.Queue} */
export class Queue {
  #connection;
  #name;

  /** @param {Connection} connection @param {string} name */
  constructor(connection, name) {
    this.#connection = connection;
    this.#name = name;
  }

  /** @param {string} name @param {unknown} [data] @param {Api.JobOptions} [opts] */
  async add(name, data, opts) {
    const [added] = await this.addBulk([{ name, data, opts }]);
    return /** @type {Api.AddedJob} */ (added);
  }

  /** @param {Api.NewJob[]} jobs @returns {Promise<Api.AddedJob[]>} */
  async addBulk(jobs) {
    for (const job of jobs) only(job, ["name", "data", "opts"]);
    const add = { jobs: jobs.map(({ name, data, opts }) => toAdd(this.#name, name, data, opts)) };
    // Not repeated, even with a key: that no longer counts once its job has ended.
    return (await this.#connection.ask({ type: "jobs", ask: { add } })).data;
  }

  /** @param {string} name @param {string} pattern @param {unknown} [data] @param {{ zone?: string }} [options] */
  async schedule(name, pattern, data, options) {
    const { zone } = only(options, ["zone"]);
    const schedule = { queue: this.#name, name, pattern, zone, data };
    await this.#connection.ask({ type: "jobs", ask: { schedule } }, IDEMPOTENT);
  }

  /** @param {string} name */
  async unschedule(name) {
    const unschedule = { queue: this.#name, name };
    await this.#connection.ask({ type: "jobs", ask: { unschedule } }, IDEMPOTENT);
  }
}

/** @implements {Api.JobEnd} */
class JobEnd {
  /** @type {object[]} */
  #writes = [];
  /** @type {object[]} */
  #jobs = [];

  /** @param {string} namespace @param {string} key @param {string | Uint8Array} value @param {Api.PutOptions} [options] */
  put(namespace, key, value, options) {
    this.#writes.push({ namespace, ask: put(key, value, options) });
    return this;
  }

  /** @param {string} namespace @param {string} key @param {number} by @param {{ ttl?: number }} [options] */
  increment(namespace, key, by = 1, options) {
    this.#writes.push({ namespace, ask: increment(key, by, options) });
    return this;
  }

  /** @param {string} queue @param {string} name @param {unknown} [data] @param {Api.JobOptions} [opts] */
  add(queue, name, data, opts) {
    this.#jobs.push(toAdd(queue, name, data, opts));
    return this;
  }

  get frame() {
    return { type: "done", writes: this.#writes, jobs: this.#jobs };
  }
}

class Again {
  /** @param {number} afterMs */
  constructor(afterMs) {
    this.frame = { type: "failed", afterMs: millis("delay", afterMs ?? NaN) };
  }
}

/** @implements {Api.Job} */
class Job {
  /** @param {Frame} frame @param {AbortSignal} signal */
  constructor({ job, run, queue, name, data, attempt, addedAt, nonce }, signal) {
    this.id = job;
    this.run = run;
    this.queueName = queue;
    this.name = name;
    this.data = data;
    this.attemptsMade = attempt - 1;
    this.timestamp = addedAt;
    this.nonce = nonce;
    this.signal = signal;
  }

  done() {
    return new JobEnd();
  }

  /** @param {number} delay */
  againAfter(delay) {
    return new Again(delay);
  }
}

/** What this client works on, and the jobs that it runs. */
export class Workers {
  #connection;
  #log;
  /** @type {Map<string, { handler: Api.JobHandler, slots: number, withinMs?: number }>} */
  #queues = new Map();
  /** @type {Map<number, Run>} */
  #runs = new Map();
  /** How often a connection was made. */
  #connections = 0;

  /** @param {Connection} connection @param {(line: string) => void} log */
  constructor(connection, log) {
    this.#connection = connection;
    this.#log = log;
  }

  /** @param {string} queue @param {Api.JobHandler} handler @param {Api.WorkOptions} [options] */
  async work(queue, handler, options) {
    const { atOnce, withinMs } = only(options, ["atOnce", "withinMs"]);
    const worker = { handler, slots: count("atOnce", atOnce) ?? AT_ONCE, withinMs: millis("withinMs", withinMs) };
    this.#queues.set(text("queue", queue), worker);
    try {
      await this.#serve(queue);
    } catch (error) {
      // The next connection begins with the same request.
      if (!(error instanceof ApoloError && error.code === "disconnected")) throw error;
    }
  }

  /** Tells a new connection what this client works on, and which jobs it still runs. */
  greet() {
    this.#connections++;
    for (const queue of this.#queues.keys()) {
      const runs = [...this.#runs].filter(([, run]) => run.queue === queue).map(([run, { job }]) => ({ job, run }));
      this.#serve(queue, runs).catch((error) => this.#log(`no jobs of ${queue}: ${error.message}`));
    }
  }

  /** Asks for no more jobs. */
  stop() {
    for (const [queue, worker] of this.#queues) {
      worker.slots = 0;
      this.#serve(queue).catch(() => {});
    }
  }

  running() {
    return [...this.#runs.values()].map(({ work }) => work);
  }

  /** Lets other workers run what has not finished. That counts as no attempt. */
  async giveBack() {
    const returned = [...this.#runs].map(([run, { job, cancelled, isEnding, work }]) => {
      if (isEnding) return work;
      cancelled.abort(new ApoloError("closed", "the client was closed"));
      return this.#finish({ type: "failed", job, run, afterMs: 0 });
    });
    await Promise.all(returned);
  }

  /** @param {number} run */
  cancel(run) {
    const reason = "the job was removed, given to another worker, or has reached its time limit";
    this.#runs.get(run)?.cancelled.abort(new ApoloError("cancelled", reason));
  }

  /** @param {Frame} frame */
  start(frame) {
    const { job, run, queue } = frame;
    /** @type {Run} */
    const running = { job, queue, cancelled: new AbortController() };
    this.#runs.set(run, running);
    running.work = this.#run(frame, running).finally(() => this.#runs.delete(run));
  }

  /** @param {Frame} frame @param {Run} running */
  async #run(frame, running) {
    const { job, run, queue } = frame;
    const { signal } = running.cancelled;
    /** @type {Frame} */
    let end = { type: "done" };
    try {
      const returned = await this.#queues.get(queue)?.handler(new Job(frame, signal));
      if (returned instanceof JobEnd || returned instanceof Again) end = returned.frame;
    } catch (error) {
      if (!signal.aborted) this.#log(`job ${job} of ${queue} failed: ${traceOf(error)}`);
      end = { type: "failed", error: textOf(error), final: error instanceof UnrecoverableError };
    }
    if (signal.aborted) return;
    running.isEnding = true;
    await this.#finish({ ...end, job, run });
  }

  /** Reports how a job has ended, also through another connection. @param {Frame} frame */
  async #finish(frame) {
    const connections = this.#connections;
    for (;;) {
      try {
        return void (await this.#connection.ask(frame, IDEMPOTENT));
      } catch (error) {
        const message = textOf(error);
        // Other errors come from data that JSON can't express, such as an object that contains itself.
        const code = error instanceof ApoloError ? error.code : "malformed";
        if (code === "overloaded") {
          await sleep(BUSY_MS);
        } else if (!("error" in frame) && (code === "malformed" || code === "tooLarge")) {
          frame = { type: "failed", job: frame.job, run: frame.run, error: message };
        } else {
          // A report that was repeated may find that the first one has counted.
          if (code !== "late" || connections === this.#connections) this.#log(`job ${frame.job}: ${message}`);
          return;
        }
      }
    }
  }

  /** @param {string} queue @param {{ job: number, run: number }[]} [runs] */
  async #serve(queue, runs) {
    const { slots, withinMs } = /** @type {{ slots: number, withinMs?: number }} */ (this.#queues.get(queue));
    await this.#connection.ask({ type: "work", queue, slots, withinMs, runs });
  }
}
