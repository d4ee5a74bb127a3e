// JSON with exact whole numbers. Other languages write Discord's ids as numbers, which JavaScript would round.
//
// Digits alone don't tell an id from a `number` beyond 2^53. So such a `number` is written with an exponent in the data
// of jobs and messages, whose text a node passes on unchanged.

import { randomUUID } from "node:crypto";

/** Most texts have no number with so many digits, and need no closer look. */
const LONG_NUMBER = /[:,[]\s*-?\d{16}/;
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;
const WHOLE = /^-?\d+$/;

/** Discord's oldest ids, of 2015, are above 2 * 10^16. */
const IDS = { from: 2 ** 54, to: 2 ** 64 };

/** Marks a string that stands for a number until the text is complete. */
const MARK = randomUUID();
const MARKED = new RegExp(`"${MARK}([^"]+)"`, "g");

/** Whether the JSON that is being written can have BigInts. */
let isWritingFrame = false;

/** @param {string} token */
const isUnsafe = (token) => WHOLE.test(token) && !Number.isSafeInteger(Number(token));

/** Whether a `number` prints these very digits. @param {string} digits */
const printsAlike = (digits) => String(Number(digits)) === digits;

/** Version 0.1.0 wrote no exponents. Its numbers are recognised unless they could be ids. @param {string} token */
function needsString(token) {
  const size = Math.abs(Number(token));
  return isUnsafe(token) && ((size >= IDS.from && size <= IDS.to) || !printsAlike(token));
}

/** A whole number that could be an id, or would lose digits, becomes a string. @param {string} text */
export function parse(text) {
  if (!LONG_NUMBER.test(text)) return JSON.parse(text);
  return JSON.parse(text.replace(STRING_OR_NUMBER, (token) => (needsString(token) ? `"${token}"` : token)));
}

/** A BigInt is written with all its digits. @param {object} frame */
export function stringify(frame) {
  isWritingFrame = true;
  try {
    return withShortNumbers(frame) ?? withLongNumbers(frame);
  } finally {
    isWritingFrame = false;
  }
}

/** @param {object} frame */
function withShortNumbers(frame) {
  try {
    const text = JSON.stringify(frame);
    return LONG_NUMBER.test(text) ? null : text;
  } catch {
    // If the cause is not a BigInt, the second attempt throws it again.
    return null;
  }
}

/** Outside of `data`, the node itself reads the numbers, and takes only digits for whole ones. @param {object} frame */
function withLongNumbers(frame) {
  const inData = new Set();
  const text = JSON.stringify(frame, function (key, value) {
    if (typeof value === "bigint") return `${MARK}${value}`;
    if (key !== "data" && !inData.has(this)) return value;
    if (typeof value === "object") inData.add(value);
    return typeof value === "number" && isUnsafe(String(value)) ? `${MARK}${value.toExponential()}` : value;
  });
  return text.replace(MARKED, "$1");
}

/** A count or a score: a BigInt if it is beyond 2^53. @param {any} parsed */
export const whole = (parsed) => (isUnsafe(String(parsed)) ? BigInt(String(parsed)) : parsed);

/**
 * Lets `JSON.stringify` write a row whose `field` is a BigInt: as a number if that keeps its digits, or as a string.
 * @param {any} row @param {string} field
 */
export function printable(row, field) {
  if (typeof row[field] !== "bigint") return row;
  const toJSON = () => {
    if (isWritingFrame || typeof row[field] !== "bigint") return row;
    const digits = String(row[field]);
    return { ...row, [field]: printsAlike(digits) ? Number(digits) : digits };
  };
  return Object.defineProperty(row, "toJSON", { value: toJSON });
}
