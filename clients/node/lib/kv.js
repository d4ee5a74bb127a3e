import { randomBytes } from "node:crypto";
import { hostname } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";
import { types } from "node:util";
import { ApoloError, ConflictError } from "./errors.js";
import { printable, whole } from "./json.js";
import { count, millis, only, shown } from "./options.js";

/** @import * as Api from "../index.js" */
/** @typedef {(ask: object, options?: { timeout?: number, repeats?: boolean }) => Promise<any>} Ask */
/** @typedef {{ text: string } | { hex: string }} Bytes */

const READ = { repeats: true };
const PAUSE_MS = 1_000;

const LOCK_TTL_MS = 15_000;
/** So many times is a lock renewed within its time to live. */
const RENEWALS = 3;
/** The holder counts this part less than the node, for clocks that do not run equally fast. */
const MARGIN = 1 / 16;
const RENEW_AGAIN_MS = 100;

/** @param {string | Uint8Array} value */
function encode(value) {
  if (typeof value === "string") return { text: value };
  if (types.isUint8Array(value) || types.isArrayBuffer(value)) return { hex: Buffer.from(new Uint8Array(value)).toString("hex") };
  throw new TypeError(`a value must be a string or a Uint8Array, not ${shown(value)}: use JSON.stringify(value)`);
}

/** Text where the bytes are UTF-8. @param {Bytes} value */
function decode(value) {
  if ("text" in value) return value.text;
  const bytes = Buffer.from(value.hex, "hex");
  const text = bytes.toString();
  return Buffer.from(text).equals(bytes) ? text : new Uint8Array(bytes);
}

/** @param {any} raw */
const readScore = ({ member, score }) => printable({ member, score: whole(score) }, "score");

/** An entry or a change, with its value decoded and without empty fields. @param {any} raw */
function read({ value, number = null, ...fields }) {
  const known = Object.entries({ ...fields, number: whole(number) }).filter(([, field]) => field !== null);
  return printable({ ...Object.fromEntries(known), ...(value && { value: decode(value) }) }, "number");
}

/** @param {Api.Expected} [expected] */
function condition(expected) {
  return typeof expected === "object" && "value" in expected ? { value: encode(expected.value) } : expected;
}

/** @param {string} key @param {string | Uint8Array} value @param {Api.PutOptions} [options] */
export function put(key, value, options) {
  const { ttl, expected } = only(options, ["ttl", "expected"]);
  return { put: { key, value: encode(value), ttlMs: millis("ttl", ttl), expected: condition(expected) } };
}

/** @param {string} key @param {number | bigint} by @param {{ ttl?: number }} [options] */
export function increment(key, by, options) {
  return { increment: { key, by, ttlMs: millis("ttl", only(options, ["ttl"]).ttl) } };
}

/** @implements {Api.Namespace} */
export class Namespace {
  #ask;

  /** @param {Ask} ask */
  constructor(ask) {
    this.#ask = ask;
  }

  /** @param {string} key */
  async get(key) {
    const value = (await this.entry(key))?.value ?? null;
    if (value === null || typeof value === "string") return value;
    throw new ApoloError("notText", `the value of ${JSON.stringify(key)} is not text; entry() returns its bytes`);
  }

  /** @param {string} key */
  async entry(key) {
    const { data } = await this.#ask({ get: { key } }, READ);
    return data && read(data);
  }

  /** @param {string} prefix */
  async *list(prefix = "") {
    let after;
    do {
      const { data, next } = await this.#ask({ list: { prefix, after, most: 1_000 } }, READ);
      yield* data.map(read);
      after = next;
    } while (after !== undefined);
  }

  /** @param {string} key @param {string | Uint8Array} value @param {Api.PutOptions} options */
  async put(key, value, options) {
    return (await this.#ask(put(key, value, options))).data.revision;
  }

  /** @param {string} key @param {{ expected?: Api.Expected }} [options] */
  async delete(key, options) {
    const { expected } = only(options, ["expected"]);
    const { data } = await this.#ask({ delete: { key, expected: condition(expected) } });
    return data.revision !== null;
  }

  /** @param {string} key @param {number | bigint} by @param {{ ttl?: number }} [options] */
  async increment(key, by = 1, options) {
    return whole((await this.#ask(increment(key, by, options))).data.number);
  }

  /** @param {string} prefix */
  async *watch(prefix = "") {
    let from;
    for (;;) {
      try {
        const { data } = await this.#ask({ watch: { prefix, from } }, READ);
        from = data.next;
        yield* data.changes.map(read);
      } catch (error) {
        if (!(error instanceof ApoloError && ["unavailable", "notConnected"].includes(error.code))) throw error;
        await sleep(PAUSE_MS);
      }
    }
  }

  /** @param {string} key */
  leaderboard(key) {
    return new Leaderboard(this.#ask, key);
  }

  /** @param {string} key @param {{ ttl?: number }} [options] */
  async lock(key, options) {
    const ttl = millis("ttl", only(options, ["ttl"]).ttl) ?? LOCK_TTL_MS;
    const holder = `${hostname()}-${randomBytes(8).toString("hex")}`;
    const asked = performance.now();
    const { data } = await this.#ask({ acquire: { key, holder, ttlMs: ttl } });
    return new Lock(this.#ask, key, ttl, data.token, asked);
  }
}

/** @implements {Api.Leaderboard} */
class Leaderboard {
  #ask;
  #key;

  /** @param {Ask} ask @param {string} key */
  constructor(ask, key) {
    this.#ask = ask;
    this.#key = key;
  }

  /** @param {string} member @param {number | bigint} points */
  add(member, points) {
    return this.#change(member, { add: points });
  }

  /** @param {string} member @param {number | bigint} score */
  async set(member, score) {
    await this.#change(member, { set: score });
  }

  /** @param {string} member */
  async remove(member) {
    await this.#change(member, "remove");
  }

  async top(most = 10) {
    if (most !== Infinity) count("most", most);
    const scores = [];
    let after;
    do {
      const top = { key: this.#key, most: Math.min(most - scores.length, 1_000), after };
      const { data, next } = await this.#ask({ top }, READ);
      scores.push(...data.map(readScore));
      after = next && readScore(next);
    } while (after !== undefined && scores.length < most);
    return scores;
  }

  /** @param {string} member @param {object | "remove"} change */
  async #change(member, change) {
    return whole((await this.#ask({ score: { key: this.#key, member, change } })).data.number);
  }
}

/** @implements {Api.Lock} */
class Lock {
  #ask;
  #key;
  #ttl;
  #until;
  /** @type {NodeJS.Timeout | undefined} */
  #renewal;

  /** @param {Ask} ask @param {string} key @param {number} ttl @param {number} token @param {number} asked When. */
  constructor(ask, key, ttl, token, asked) {
    this.#ask = ask;
    this.#key = key;
    this.#ttl = ttl;
    this.token = token;
    this.#until = this.#end(asked);
    this.#renewAfter(asked);
  }

  get isHeld() {
    return performance.now() < this.#until;
  }

  async release() {
    clearTimeout(this.#renewal);
    this.#until = 0;
    try {
      await this.#ask({ release: { key: this.#key, token: this.token } });
    } catch (error) {
      // Its time was over already.
      if (!(error instanceof ConflictError)) throw error;
    }
  }

  /** @param {number} asked */
  #end(asked) {
    return asked + this.#ttl * (1 - MARGIN);
  }

  /** @param {number} asked The wait counts from this request, so a slow answer does not delay the next one. */
  #renewAfter(asked) {
    this.#renewIn(Math.max(asked + this.#ttl / RENEWALS - performance.now(), 0));
  }

  /** @param {number} wait */
  #renewIn(wait) {
    this.#renewal = setTimeout(() => this.#renew(), wait).unref();
  }

  async #renew() {
    const asked = performance.now();
    const timeout = this.#until - asked;
    if (timeout <= 0) return;
    try {
      await this.#ask({ renew: { key: this.#key, token: this.token, ttlMs: this.#ttl } }, { timeout, repeats: true });
      if (this.#until === 0) return;
      this.#until = this.#end(asked);
      this.#renewAfter(asked);
    } catch (error) {
      if (this.#until === 0) return;
      if (error instanceof ConflictError) this.#until = 0;
      else this.#renewIn(RENEW_AGAIN_MS);
    }
  }
}
