import { setTimeout as sleep } from "node:timers/promises";
import { Connection } from "./connection.js";
import { ApoloError, ConflictError, HandlerError, InDoubtError, UnrecoverableError } from "./errors.js";
import { errorFrom, textOf, traceOf } from "./errors.js";
import { Queue, Workers, handledEvent } from "./jobs.js";
import { Namespace } from "./kv.js";
import { count, flag, millis, only, text } from "./options.js";

export { connectCluster } from "./cluster.js";
export { ApoloError, ConflictError, HandlerError, InDoubtError, UnrecoverableError };

/** @import * as Api from "../index.js" */
/** @import { Frame, Send } from "./connection.js" */

/** Messages that are handled at once. A node sends at most 64 for each shard. */
const CALLS_MAX = 1_024;
/** How long handlers may go on after `close()`. */
const FINISH_MS_MAX = 10_000;
const SUBSCRIBE_AGAIN_MS = 1_000;

/** @param {() => unknown} work */
const run = async (work) => work();

/** @implements {Api.Apolo} */
class Apolo {
  #log;
  #connection;
  #workers;
  /** @type {Map<string, { handler: Api.Handler, idempotent: boolean }>} */
  #handlers = new Map();
  /** @type {{ handlers: Api.EventHandlers, options: Api.SubscribeOptions } | undefined} */
  #subscription;
  /** @type {Promise<void> | undefined} */
  #subscribing;
  /** @type {Set<Promise<unknown>>} Messages that are being handled. */
  #calls = new Set();
  /** @type {Set<Promise<unknown>>} Events that are: at most as many as the window. */
  #events = new Set();

  /** @param {Api.ConnectOptions} options */
  constructor(options) {
    this.#log = options.log ?? ((line) => console.warn(`apolo: ${line}`));
    this.#connection = new Connection({ ...options, log: this.#log }, this.#greet, this.#hear);
    this.#workers = new Workers(this.#connection, this.#log);
  }

  async open() {
    await this.#connection.open();
    return this;
  }

  /** @param {Api.Receiver | Api.Everyone} receiver @param {string} event @param {unknown} [data]
   *  @param {{ timeout?: number }} [options] @returns {Promise<any>} */
  async request(receiver, event, data, options) {
    const timeout = millis("timeout", only(options, ["timeout"]).timeout) ?? 30_000;
    const request = { type: "request", receiver, event: text("event", event), data, timeout };
    const { data: answer } = await this.#connection.ask(request, { timeout });
    if (receiver !== "all" && receiver !== "nodes") return answer;
    const failed = Object.entries(answer.failed).map(([who, problem]) => [who, errorFrom(problem)]);
    return { answers: answer.answers, failed: Object.fromEntries(failed) };
  }

  /** @param {Api.Everyone} receiver @param {string} event @param {unknown} [data] */
  async broadcast(receiver, event, data) {
    await this.#connection.ask({ type: "broadcast", receiver, event: text("event", event), data });
  }

  /** @param {string} event @param {Api.Handler} handler @param {{ idempotent?: boolean }} [options] */
  registerHandler(event, handler, options) {
    const idempotent = flag("idempotent", only(options, ["idempotent"]).idempotent);
    this.#handlers.set(event, { handler, idempotent });
    this.#connection.tell({ type: "register", events: [event], idempotent });
  }

  /** @param {string} namespace */
  kv(namespace) {
    text("namespace", namespace);
    return new Namespace((ask, options) => this.#connection.ask({ type: "kv", namespace, ask }, options));
  }

  /** @param {string} queue @param {Api.JobHandler} handler @param {Api.WorkOptions} [options] */
  work(queue, handler, options) {
    return this.#workers.work(queue, handler, options);
  }

  /** @param {string} queue */
  jobs(queue) {
    return new Queue(this.#connection, queue);
  }

  async health() {
    return (await this.#connection.ask({ type: "health" }, { repeats: true })).data;
  }

  /** @param {Api.EventHandlers} handlers @param {Api.SubscribeOptions} options */
  async subscribe(handlers, options = {}) {
    const { group, window } = only(options, ["group", "window", "onGuild", "onGuilds"]);
    text("group", group ?? "");
    count("window", window);
    this.#subscription = { handlers, options };
    await this.#subscribe();
  }

  stopReconnecting() {
    this.#connection.stopReconnecting();
  }

  async close() {
    this.stopReconnecting();
    if (this.#handlers.size > 0) this.#connection.tell({ type: "unregister", events: [...this.#handlers.keys()] });
    if (this.#subscription) this.#connection.tell({ type: "unsubscribe" });
    this.#workers.stop();
    const late = new AbortController();
    const finished = Promise.all([...this.#calls, ...this.#events, ...this.#workers.running()]);
    await Promise.race([finished, sleep(FINISH_MS_MAX, undefined, { signal: late.signal }).catch(() => {})]);
    late.abort();
    await this.#workers.giveBack();
    await this.#connection.close();
  }

  /** Tells the node on each new connection what this client handles. */
  #greet = () => {
    for (const [event, { idempotent }] of this.#handlers) {
      this.#connection.tell({ type: "register", events: [event], idempotent });
    }
    if (this.#subscription) this.#subscribe().catch((error) => this.#log(error.message));
    this.#workers.greet();
  };

  #subscribe() {
    const subscribe = async () => {
      for (;;) {
        const { handlers, options } = /** @type {NonNullable<typeof this.#subscription>} */ (this.#subscription);
        const { group, window, onGuild, onGuilds } = options;
        const frame = { type: "subscribe", events: Object.keys(handlers), group, window, guilds: !!(onGuild || onGuilds) };
        try {
          return void (await this.#connection.ask(frame, { repeats: true }));
        } catch (error) {
          // Processes of the bot's last version still have other events. They are about to end.
          if (!(error instanceof ConflictError)) throw error;
          this.#log(error.message);
          await sleep(SUBSCRIBE_AGAIN_MS);
        }
      }
    };
    return (this.#subscribing ??= subscribe().finally(() => (this.#subscribing = undefined)));
  }

  /** @param {Frame} frame @param {Send} send */
  #hear = (frame, send) => {
    const { onGuild, onGuilds } = this.#subscription?.options ?? {};
    if (frame.type === "request" || frame.type === "broadcast") this.#track(this.#calls, this.#answer(frame, send));
    else if (frame.type === "event") this.#track(this.#events, this.#handle(frame, send));
    else if (frame.type === "guilds") this.#track(this.#events, run(() => onGuilds?.(frame.shard, frame.ids)));
    else if (frame.type === "guild") this.#track(this.#events, run(() => onGuild?.(frame.shard, frame.data)));
    else if (frame.type === "job") this.#workers.start(frame);
    else if (frame.type === "cancelled" && frame.run) this.#workers.cancel(frame.run);
    else if (frame.type === "missed") this.#log(`${frame.events} events were missed, because this process was too slow`);
  };

  /** @param {Set<Promise<unknown>>} running @param {Promise<unknown>} work */
  #track(running, work) {
    const done = work
      .catch((error) => this.#log(`a handler failed: ${traceOf(error)}`))
      .finally(() => running.delete(done));
    running.add(done);
  }

  /** @param {Frame} frame @param {Send} send */
  async #answer(frame, send) {
    const { type, id, event, sender, receiver, timestamp } = frame;
    try {
      if (this.#calls.size >= CALLS_MAX) throw new Error(`${CALLS_MAX} messages are being handled, the maximum`);
      const message = { event, sender, receiver, sentAt: new Date(timestamp), isBroadcast: type === "broadcast" };
      const answer = await this.#handlers.get(event)?.handler(frame.data, message);
      send({ type: "response", id, receiver, data: answer });
    } catch (error) {
      send({ type: "error", id, receiver, error: textOf(error) });
      throw error;
    }
  }

  /** @param {Frame} frame @param {Send} send */
  async #handle({ delivery, name, data, shard, session, sequence, epoch, redelivered }, send) {
    const { ended } = this.#connection;
    const origin = { shard, session, sequence, epoch };
    const handle = () => this.#subscription?.handlers[name]?.(data, { name, ...origin, redelivered });
    try {
      await handledEvent.run({ origin, isOver: () => this.#connection.ended !== ended }, handle);
      send({ type: "ack", delivery });
    } catch (error) {
      send({ type: "ack", delivery, error: textOf(error) });
      throw error;
    }
  }
}

/** @param {Api.ConnectOptions} options @returns {Promise<Api.Apolo>} */
export async function connect(options = {}) {
  return new Apolo(only(options, ["url", "token", "tokenFile", "log"])).open();
}
