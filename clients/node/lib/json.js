// JSON with exact whole numbers. Other languages write Discord's ids as numbers, which JavaScript would round.

import { randomUUID } from "node:crypto";
import { ApoloError } from "./errors.js";

/** Most texts have no number with so many digits, and need no closer look. */
const LONG_NUMBER = /[:,[]\s*-?\d{16}/;
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;
const WHOLE = /^-?\d+$/;

/** Stands for a BigInt until the text is complete. */
const MARK = randomUUID();
const MARKED = new RegExp(`"${MARK}(-?\\d+)"`, "g");

/** @param {string} token */
const isInexact = (token) => WHOLE.test(token) && !Number.isSafeInteger(Number(token));

/** A whole number beyond 2^53 becomes a string of its digits. @param {string} text */
export function parse(text) {
  if (!LONG_NUMBER.test(text)) return JSON.parse(text);
  return JSON.parse(text.replace(STRING_OR_NUMBER, (token) => (isInexact(token) ? `"${token}"` : token)));
}

/** A BigInt is written with all its digits. A number that may have lost some is refused. @param {object} value */
export function stringify(value) {
  try {
    const text = JSON.stringify(value);
    if (!LONG_NUMBER.test(text)) return text;
  } catch {
    // If the cause is not a BigInt, it is thrown again below.
  }
  return JSON.stringify(value, exact).replace(MARKED, "$1");
}

/** @param {string} key @param {unknown} value */
function exact(key, value) {
  if (typeof value === "bigint") return `${MARK}${value}`;
  if (typeof value !== "number" || !isInexact(String(value))) return value;
  const message = `\`${key}\` is ${value}, which is beyond 2^53, so its last digits may be wrong; pass a string or a BigInt`;
  throw new ApoloError("malformed", message);
}
