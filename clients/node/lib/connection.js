import { readFile } from "node:fs/promises";
import { homedir } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";
import WebSocket from "ws";
import { BlockWatch } from "./blocked.js";
import { ApoloError, InDoubtError, errorFrom } from "./errors.js";
import { parse, stringify } from "./json.js";

/** @typedef {{ type: string, [field: string]: any }} Frame */
/** @typedef {(frame: Frame) => void} Send */
/** @typedef {{ text: string, repeats: boolean, changes: boolean, isSent: boolean, isInDoubt: boolean,
 *              timer: NodeJS.Timeout, resolve: Send, reject: (error: Error) => void }} Asked */

const URL_DEFAULT = "ws://127.0.0.1:3001/bot/v1";

/** A node's limits: see docs/websocket-api.md. */
const FRAME_BYTES_MAX = 528 * 1024;
const ASKED_MAX = 1024;

/** A batch of frames is sent once it has this many characters. The node can then work while the next one is made. */
const BATCH_LENGTH_MAX = 4 * 1024;

/** The node answers late requests itself, and knows more. So much later an answer is no longer waited for. */
const GRACE_MS = 2_000;
const HANDSHAKE_MS_MAX = 10_000;
/** A node pings every 10 s. */
const SILENCE_MS_MAX = 30_000;
const RETRY_MS_MIN = 250;
const RETRY_MS_MAX = 5_000;

/** Answers that repeating the request does not change. */
const REFUSED_FOR_GOOD = [401, 404, 426];

/** @param {Frame} frame */
function encode(frame) {
  const text = stringify(frame);
  // No character has more than three bytes.
  if (3 * text.length <= FRAME_BYTES_MAX) return text;
  const bytes = Buffer.byteLength(text);
  if (bytes <= FRAME_BYTES_MAX) return text;
  throw new ApoloError("tooLarge", `the message has ${bytes} bytes as JSON; the maximum is ${FRAME_BYTES_MAX}`);
}

/** @param {string} code @param {string} why */
const inDoubt = (code, why) => new InDoubtError(code, `the outcome is in doubt: ${why}`);

/** A connection to a node that is made again whenever it ends, with the requests that wait for an answer. */
export class Connection {
  #url;
  #readToken;
  #log;
  #greet;
  #hear;
  /** @type {WebSocket | undefined} */
  #socket;
  /** @type {Map<number, Asked>} */
  #asked = new Map();
  #lastId = 0;
  /** Whether a WebSocket message has several frames, one on each line. The gateway's port takes these. */
  #hasBatches;
  #batch = "";
  /** The node is about to stop, so requests wait for the next connection. */
  #isLeaving = false;
  /** How many connections have ended. */
  ended = 0;
  #stopping = new AbortController();
  #isOver = false;
  /** @type {Promise<void> | undefined} */
  #running;

  /**
   * @param {import("../index.js").ConnectOptions & { log: (line: string) => void, hasBatches?: boolean }} options
   * @param {() => void} greet Is called on each new connection.
   * @param {(frame: Frame, send: Send) => void} hear Takes the frames that answer no request. `send` answers on the
   * connection that brought them.
   */
  constructor({ url, token, tokenFile, log, hasBatches = false }, greet, hear) {
    const { APOLO_BOT_URL, APOLO_BOT_TOKEN, APOLO_BOT_TOKEN_FILE } = process.env;
    if (!token && !tokenFile) [token, tokenFile] = [APOLO_BOT_TOKEN, APOLO_BOT_TOKEN_FILE?.replace(/^~(?=\/)/, homedir)];
    if (!token && !tokenFile) {
      const help = "set APOLO_BOT_TOKEN, or APOLO_BOT_TOKEN_FILE to the path of bot.token in the node's data directory";
      throw new ApoloError("noToken", help);
    }
    this.#url = url ?? APOLO_BOT_URL ?? URL_DEFAULT;
    this.#log = log;
    this.#hasBatches = hasBatches;
    this.#greet = greet;
    this.#hear = hear;
    // A file is read each time: its token may have been replaced.
    this.#readToken = async () => (token || (await readFile(String(tokenFile), "utf8"))).trim();
  }

  /** Resolves once connected. Rejects if the node refuses this client for good, for example because of its token. */
  open() {
    return new Promise((resolve, reject) => {
      this.#running = this.#run(() => resolve(undefined));
      this.#running.then(() => reject(new ApoloError("closed", "the client was closed")), reject);
    });
  }

  /**
   * Sends a request and resolves with the frame that answers it. While there is no connection, the request waits.
   * @param {Frame} frame Gets an `id`.
   * @param {{ timeout?: number, repeats?: boolean, changes?: boolean }} options A request that `repeats` is sent again
   * if the connection ends before the answer. If it also `changes` something, the first one may have counted.
   * @returns {Promise<Frame>}
   */
  ask(frame, { timeout = 30_000, repeats = false, changes = false } = {}) {
    return new Promise((resolve, reject) => {
      if (this.#isOver) throw new ApoloError("closed", "the client was closed");
      if (this.#asked.size >= ASKED_MAX) {
        const message = `${ASKED_MAX} requests wait for an answer, which is the maximum; await some before you send more`;
        throw new ApoloError("overloaded", message);
      }
      const id = ++this.#lastId;
      frame.id = id;
      const text = encode(frame);
      const timer = setTimeout(() => this.#expire(id, timeout), timeout);
      const asked = { text, repeats, changes, isSent: false, isInDoubt: false, timer, resolve, reject };
      this.#asked.set(id, asked);
      this.#send(asked);
    });
  }

  /** @type {Send} Sends a frame if there is a connection. */
  tell = (frame) => this.#socket && this.#write(this.#socket, frame);

  stopReconnecting() {
    this.#stopping.abort();
  }

  async close() {
    this.stopReconnecting();
    this.#flush();
    this.#socket?.close(1000);
    await this.#running;
  }

  /** @param {() => void} connected */
  async #run(connected) {
    const { signal } = this.#stopping;
    const watch = new BlockWatch(this.#log);
    let wasConnected = false;
    try {
      for (let failures = 0; ; failures++) {
        const began = performance.now();
        const { reason, isFinal } = await this.#serve(watch, () => {
          wasConnected = true;
          connected();
        });
        if (isFinal && !wasConnected) throw new ApoloError("refused", reason);
        if (signal.aborted) return;
        if (performance.now() - began > RETRY_MS_MAX) failures = 0;
        const wait = Math.min(RETRY_MS_MIN * 2 ** failures, RETRY_MS_MAX) * (0.5 + Math.random() / 2);
        this.#log(`no connection to ${this.#url}: ${reason}; trying again in ${Math.round(wait)} ms`);
        await sleep(wait, undefined, { signal }).catch(() => {});
        if (signal.aborted) return;
      }
    } finally {
      watch.stop();
      this.#isOver = true;
      const error = new ApoloError("closed", "the client was closed before the request was sent");
      for (const id of this.#asked.keys()) this.#refuse(id, error);
    }
  }

  /**
   * One connection, from its beginning to its end, and why it has ended.
   * @param {BlockWatch} watch
   * @param {() => void} connected
   * @returns {Promise<{ reason: string, isFinal?: boolean }>}
   */
  async #serve(watch, connected) {
    let token;
    try {
      token = await this.#readToken();
    } catch (error) {
      return { reason: `the token can't be read: ${/** @type {Error} */ (error).message}` };
    }
    const headers = { authorization: `Bearer ${token}` };
    const options = { headers, handshakeTimeout: HANDSHAKE_MS_MAX, perMessageDeflate: false };
    const socket = new WebSocket(this.#url, options);
    let reason = "";
    let isFinal = false;
    const silence = setTimeout(() => {
      reason ||= `the node has sent nothing for ${SILENCE_MS_MAX / 1_000} s`;
      socket.terminate();
    }, SILENCE_MS_MAX);

    socket.on("ping", () => silence.refresh());
    /** @param {string} text */
    const take = (text) => {
      const frame = parse(text);
      if (frame.type === undefined) {
        reason = "it answers like Discord's gateway: this is the wrong port";
        socket.terminate();
      } else if (frame.type !== "hello") {
        this.#receive(frame, socket);
      } else if (this.#stopping.signal.aborted) {
        socket.close();
      } else {
        this.#socket = socket;
        this.#isLeaving = false;
        const waiting = [...this.#asked.values()];
        this.#greet();
        for (const asked of waiting) this.#send(asked);
        connected();
      }
    };
    socket.on("message", (bytes) => {
      silence.refresh();
      if (this.#hasBatches) bytes.toString().split("\n").forEach(take);
      else take(bytes.toString());
    });
    socket.on("unexpected-response", async (_, response) => {
      isFinal = REFUSED_FOR_GOOD.includes(response.statusCode ?? 0);
      reason = `HTTP status ${response.statusCode}`;
      try {
        let text = "";
        for await (const chunk of response) text += chunk;
        const { error, message } = JSON.parse(text);
        reason = error ?? message ?? reason;
      } catch {
        // It is not a node that answers.
      }
      socket.terminate();
    });
    socket.on("error", (error) => (reason ||= error.message));
    await new Promise((resolve) => {
      socket.on("close", (code, said) => {
        reason ||= said.toString() || `it ended with code ${code}`;
        resolve(undefined);
      });
    });

    clearTimeout(silence);
    reason = watch.reason() ?? reason;
    this.#socket = undefined;
    this.ended++;
    for (const [id, asked] of this.#asked) {
      asked.isInDoubt ||= asked.isSent && asked.changes;
      if (asked.repeats) asked.isSent = false;
      if (!asked.isSent) continue;
      const message = `the connection ended before the answer came, so the request may have been handled: ${reason}`;
      this.#settle(id)?.reject(inDoubt("disconnected", message));
    }
    return { reason, isFinal };
  }

  /** @param {Frame} frame @param {WebSocket} socket */
  #receive(frame, socket) {
    if (frame.type === "response") this.#settle(frame.id)?.resolve(frame);
    else if (frame.type === "leaving") this.#leave();
    else if (frame.type !== "error") this.#hear(frame, (answer) => this.#write(socket, answer));
    else if (frame.id === undefined) this.#log(frame.error.message);
    else if (frame.error.code === "unavailable") this.#refuse(frame.id, errorFrom(frame.error));
    else this.#settle(frame.id)?.reject(errorFrom(frame.error));
  }

  /** @param {WebSocket} socket @param {Frame} frame */
  #write(socket, frame) {
    const text = encode(frame);
    if (socket.readyState === WebSocket.OPEN) this.#transmit(socket, text);
  }

  /** @param {WebSocket} socket @param {string} text */
  #transmit(socket, text) {
    if (!this.#hasBatches) return socket.send(text);
    // After all promises that can go on now, and before any other event.
    if (!this.#batch) queueMicrotask(() => process.nextTick(this.#flush));
    this.#batch += `${text}\n`;
    if (this.#batch.length >= BATCH_LENGTH_MAX) this.#flush();
  }

  #flush = () => {
    if (this.#batch) this.#socket?.send(this.#batch);
    this.#batch = "";
  };

  #leave() {
    this.#isLeaving = true;
    this.tell({ type: "left" });
  }

  /** @param {Asked} asked */
  #send(asked) {
    if (this.#socket?.readyState !== WebSocket.OPEN || this.#isLeaving) return;
    this.#transmit(this.#socket, asked.text);
    asked.isSent = true;
  }

  /** @param {number} id */
  #settle(id) {
    const asked = this.#asked.get(id);
    clearTimeout(asked?.timer);
    this.#asked.delete(id);
    return asked;
  }

  /** Ends a request that was not carried out, unless that happened on an earlier connection.
   *  @param {number} id @param {ApoloError} error */
  #refuse(id, error) {
    const asked = this.#settle(id);
    const why = "the connection ended before the answer came, and the request could not be repeated";
    asked?.reject(asked.isInDoubt ? inDoubt(error.code, why) : error);
  }

  /** @param {number} id @param {number} timeout */
  #expire(id, timeout) {
    if (!this.#asked.get(id)?.isSent) {
      const message = `there was no connection to ${this.#url} for ${timeout} ms; nothing was sent`;
      return this.#refuse(id, new ApoloError("notConnected", message));
    }
    const message = `no answer came within ${timeout} ms; the request may have been handled`;
    const fail = () => this.#settle(id)?.reject(inDoubt("timedOut", message));
    /** @type {Asked} */ (this.#asked.get(id)).timer = setTimeout(fail, GRACE_MS);
  }
}
