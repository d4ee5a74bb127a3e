// JSON with exact whole numbers. Other languages write Discord's ids as numbers, which JavaScript would round.
//
// Digits alone don't tell an id from a `number` beyond 2^53. So such a `number` is written with an exponent in the data
// of jobs and messages, whose text a node passes on unchanged.

import { HandlerError } from "./errors.js";
import { wrong } from "./options.js";

/** A reviver makes `JSON.parse` five times slower, and most texts have no number with so many digits. */
const LONG_NUMBER = /[:,[]\s*-?\d{16}/;
const WHOLE = /^-?\d+$/;

/** Discord's oldest ids, of 2015, are above 2 * 10^16. */
const IDS = { from: 2 ** 54, to: 2 ** 64 };

/** @param {string} token */
const isUnsafe = (token) => WHOLE.test(token) && !Number.isSafeInteger(Number(token));

/**
 * A whole number that could be an id, or would lose digits, becomes a string.
 * @param {string} _key @param {unknown} value @param {{ source?: string }} [context]
 */
function keepDigits(_key, value, { source = "" } = {}) {
  if (typeof value !== "number" || !isUnsafe(source)) return value;
  const couldBeId = Math.abs(value) >= IDS.from && Math.abs(value) <= IDS.to;
  return couldBeId || String(value) !== source ? source : value;
}

/** @param {string} text */
export function parse(text) {
  if (!LONG_NUMBER.test(text)) return JSON.parse(text);
  try {
    return JSON.parse(text, keepDigits);
  } catch (error) {
    if (!(error instanceof RangeError)) throw error;
    // Data that is nested thousands of levels deep overflows the stack. Only the job or message that has it may fail.
    return Object.defineProperty(JSON.parse(text), "data", { get: refuseDeepData });
  }
}

function refuseDeepData() {
  throw new HandlerError("undecodable", "the data can't be read in Node.js: it is nested too deeply");
}

/** JSON would write `null` or `{}` for these, or leave them out. @param {unknown} value */
function isLostInJson(value) {
  if (typeof value === "number") return !Number.isFinite(value);
  return typeof value === "function" || [Map, Set, Promise].some((kind) => value instanceof kind);
}

/**
 * A BigInt is written with all its digits. Outside of `data`, the node itself reads the numbers, and takes only digits
 * for whole ones.
 * @param {{ type?: string }} frame
 */
export function stringify(frame) {
  // A handler may return anything by accident, as `(id) => cache.set(id, 1)` does.
  const isStrict = frame.type !== "response";
  const inData = new Set();
  return JSON.stringify(frame, function (key, value) {
    if (isStrict && isLostInJson(value)) throw wrong(key, "a value that JSON can express", value);
    if (typeof value === "bigint") return JSON.rawJSON(String(value));
    if (key !== "data" && !inData.has(this)) return value;
    if (typeof value === "object") inData.add(value);
    return typeof value === "number" && isUnsafe(String(value)) ? JSON.rawJSON(value.toExponential()) : value;
  });
}

/** A count or a score: a BigInt if it is beyond 2^53. @param {any} parsed */
export const whole = (parsed) => (isUnsafe(String(parsed)) ? BigInt(String(parsed)) : parsed);

/**
 * Lets `JSON.stringify` write a row whose `field` is a BigInt, as a number with all its digits.
 * @param {any} row @param {string} field
 */
export function printable(row, field) {
  if (typeof row[field] !== "bigint") return row;
  const toJSON = () => (typeof row[field] === "bigint" ? { ...row, [field]: JSON.rawJSON(String(row[field])) } : row);
  return Object.defineProperty(row, "toJSON", { value: toJSON });
}
