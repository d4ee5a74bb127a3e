// Checks arguments before they are sent. JSON would drop some wrong values, and others would end the connection.

import { inspect } from "node:util";
import { ApoloError } from "./errors.js";

/** The highest count that a node can read. */
const COUNT_MAX = 2 ** 32 - 1;

/** What to use in place of the options of BullMQ, and of the node's own names. @type {Map<string, string>} */
const INSTEAD = new Map([
  ["jobId", "use `once`"],
  ["deduplication", "use `once`"],
  ["repeat", "use `schedule(name, pattern)`"],
  ["tz", "use `zone`"],
  ["concurrency", "use `atOnce`"],
  ["lockDuration", "use `withinMs`"],
  ["limiter", "use `apolo jobs limit`"],
  ["lifo", 'use `priority: "high"`'],
  ["backoff", "pauses double from 2 s on; for another pause, return `job.againAfter(ms)`"],
  ["removeOnComplete", "a job that is done is always removed"],
  ["removeOnFail", "a failed job is removed after 14 days"],
  ["delayMs", "use `delay`"],
  ["ttlMs", "use `ttl`"],
]);

/** @param {string} name @param {string} wanted @param {unknown} value */
export const wrong = (name, wanted, value) => new ApoloError("malformed", `\`${name}\` must be ${wanted}, not ${shown(value)}`);

/** @param {unknown} value */
export const shown = (value) => inspect(value, { maxStringLength: 40, maxArrayLength: 5, depth: 1 });

/**
 * Returns the options, unless one of them is unknown.
 * @template {object} T @param {T | undefined} options @param {(keyof T & string)[]} known @returns {Partial<T>}
 */
export function only(options, known) {
  if (typeof (options ?? {}) !== "object") throw wrong("options", "an object", options);
  for (const [name, value] of Object.entries(options ?? {})) {
    if (value === undefined || known.some((it) => it === name)) continue;
    const advice = INSTEAD.has(name) ? `${INSTEAD.get(name)}. ` : "";
    throw new ApoloError("malformed", `there is no option \`${name}\`: ${advice}The options are: ${known.join(", ")}`);
  }
  return options ?? {};
}

/**
 * A time in whole milliseconds. Times are often computed, so a fraction is rounded up, and a negative time is 0.
 * @param {string} name @param {unknown} value
 */
export function millis(name, value) {
  if (value === undefined || value === null) return undefined;
  if (typeof value === "number" && Math.abs(value) <= Number.MAX_SAFE_INTEGER) return Math.max(0, Math.ceil(value));
  throw wrong(name, "a number of milliseconds", value);
}

/** @param {string} name @param {unknown} value */
export function count(name, value) {
  if (value === undefined || value === null) return undefined;
  if (typeof value === "number" && Number.isInteger(value) && value >= 0 && value <= COUNT_MAX) return value;
  throw wrong(name, "a whole number from 0 on", value);
}

/** Not set means false. @param {string} name @param {unknown} value */
export function flag(name, value) {
  if (typeof (value ?? false) !== "boolean") throw wrong(name, "true or false", value);
  return value === true;
}

/** @param {string} name @param {unknown} value */
export function text(name, value) {
  if (typeof value === "string" && !/\p{Surrogate}/u.test(value)) return value;
  throw wrong(name, "a string of whole characters", value);
}

/** One of Discord's ids. A `number` would have lost digits. @param {string} name @param {unknown} value */
export function snowflake(name, value) {
  if ((typeof value === "string" || typeof value === "bigint") && /^\d+$/.test(String(value))) return String(value);
  throw wrong(name, "an id, as a string of digits", value);
}
