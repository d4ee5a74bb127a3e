/** An operation failed. Unless it is one of the errors below, nothing was done. */
export class ApoloError extends Error {
  /** @param {string} code @param {string} message */
  constructor(code, message) {
    super(message);
    this.name = new.target.name;
    this.code = code;
  }
}

/** A condition does not hold: a lock is taken, or a key has another value than expected. */
export class ConflictError extends ApoloError {}

/** The handler has run, and failed. */
export class HandlerError extends ApoloError {}

/** Whether the operation was carried out is not known. */
export class InDoubtError extends ApoloError {}

/** A job's handler throws this if another attempt would fail too. */
export class UnrecoverableError extends Error {
  name = "UnrecoverableError";
}

/** A node keeps no more of an error. */
const ERROR_LENGTH_MAX = 4_096;

/** What a handler has thrown, which can be any value, as text that every node can read. @param {unknown} error */
export function textOf(error) {
  let text;
  try {
    text = String(error instanceof Error ? error.message : error);
  } catch {
    text = "the handler threw a value that has no text";
  }
  return text.slice(0, ERROR_LENGTH_MAX).replace(/\p{Surrogate}/gu, "\ufffd");
}

/** The same for the log. @param {unknown} error */
export const traceOf = (error) => (error instanceof Error && typeof error.stack === "string" ? error.stack : textOf(error));

/**
 * The error that a node's answer describes.
 * @param {{ code: string, message: string, mayHaveRun?: boolean }} problem
 */
export function errorFrom({ code, message, mayHaveRun }) {
  if (code === "handlerFailed" || code === "handlerPanicked") return new HandlerError(code, message);
  if (mayHaveRun || code === "inDoubt") return new InDoubtError(code, message);
  if (code === "conflict") return new ConflictError(code, message);
  return new ApoloError(code, message);
}
