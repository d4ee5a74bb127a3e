// Messages between bot shards, over the cluster's gateway. See clients/PROTOCOL.md.

import { setTimeout as sleep } from "node:timers/promises";
import { Connection } from "./connection.js";
import { ApoloError, errorFrom, textOf, traceOf } from "./errors.js";
import { GuildQueries } from "./guilds.js";
import { count, flag, millis, only, snowflake, text, wrong } from "./options.js";

/** @import * as Api from "../index.js" */
/** @import { Frame, Send } from "./connection.js" */

const GATEWAY_DEFAULT = "http://127.0.0.1:7420";
/** How often the library's sessions are looked at. Libraries have no common event for a new one. */
const SESSIONS_EVERY_MS = 100;
/** How long `close()` waits until the node sends no more messages, and then for handlers. */
const RELEASE_MS_MAX = 1_000;
const FINISH_MS_MAX = 10_000;

/** @implements {Api.Cluster} */
class Cluster extends GuildQueries {
  #log;
  #connection;
  #readSessions;
  /** @type {Map<string, Api.ShardHandler>} */
  #handlers = new Map();
  /** @type {unknown[][]} The bot shards and sessions that the node has been told. */
  #held = [];
  /** Grows with each connection, also beyond those of an earlier `Cluster` in this process. */
  #connectedAt = 0;
  #running = 0;
  #finished = () => {};
  /** @type {NodeJS.Timeout | undefined} */
  #timer;

  /** @param {Api.ClusterOptions} options */
  constructor({ client, sessions, url, token, log }) {
    super((frame, options) => this.#connection.ask(frame, options));
    this.#log = log ?? ((line) => console.warn(`apolo: ${line}`));
    this.#readSessions = sessions ?? (client && sessionsOf(client));
    const options = { url: socketUrl(url), ...tokenOf(token, client), log: this.#log, hasBatches: true };
    this.#connection = new Connection(options, this.#greet, this.#hear);
  }

  async open() {
    await this.#connection.open();
    // Not at once, because the caller has yet to register its handlers.
    if (this.#readSessions) this.#timer = setInterval(() => this.#lookAtSessions(), SESSIONS_EVERY_MS).unref();
    return this;
  }

  /** @param {string} event @param {Api.ShardHandler} handler */
  registerHandler(event, handler) {
    if (!this.#readSessions) throw new ApoloError("malformed", "handlers need bot shards: use connectCluster({ client })");
    if (typeof handler !== "function") throw wrong("handler", "a function", handler);
    this.#handlers.set(text("event", event), handler);
  }

  /** @param {Api.BotShard} receiver @param {string} event @param {unknown} [data] @param {Api.ShardRequestOptions} [options] */
  async request(receiver, event, data, options) {
    return (await this.#send("request", addressOf(receiver), event, data, options)).data;
  }

  /** @param {string} event @param {unknown} [data] @param {Api.ShardRequestOptions} [options] */
  async requestAll(event, data, options) {
    const { answers, failed } = (await this.#send("requestAll", {}, event, data, options)).data;
    return { answers, failed: Object.fromEntries(Object.entries(failed).map(([shard, why]) => [shard, errorFrom(why)])) };
  }

  /** @param {string} event @param {unknown} [data] */
  async broadcast(event, data) {
    return (await this.#send("broadcast", {}, event, data)).data;
  }

  async close() {
    clearInterval(this.#timer);
    this.#connection.stopReconnecting();
    // No message follows the answer. Later ones wait for the next process.
    await this.#connection.ask({ type: "hold", sessions: [] }, { timeout: RELEASE_MS_MAX }).catch(() => {});
    if (this.#running > 0) {
      const finished = new AbortController();
      this.#finished = () => finished.abort();
      await sleep(FINISH_MS_MAX, undefined, { signal: finished.signal }).catch(() => {});
    }
    await this.#connection.close();
  }

  /** @param {string} type @param {{ shard?: number, guild?: string }} to @param {string} event @param {unknown} data
   *  @param {Api.ShardRequestOptions} [options] */
  #send(type, { shard, guild }, event, data, options) {
    if (options !== undefined) only(options, ["timeout", "idempotent"]);
    if (typeof data === "function") throw wrong("data", "a value that JSON can express", data);
    const timeout = millis("timeout", options?.timeout);
    const idempotent = flag("idempotent", options?.idempotent) || undefined;
    const frame = { type, shard, guild, event: text("event", event), sender: this.#held[0]?.[0], timeout, idempotent, data };
    return this.#connection.ask(frame, { timeout, repeats: idempotent });
  }

  #lookAtSessions() {
    const held = [...(this.#readSessions?.() ?? [])].filter(([, session]) => session);
    if (String(held) === String(this.#held)) return;
    this.#held = held;
    this.#hold();
  }

  #hold() {
    this.#connection.tell({ type: "hold", sessions: this.#held, connection: this.#connectedAt });
  }

  #greet = () => {
    this.#connectedAt = Math.round(performance.now());
    this.#hold();
  };

  /** @param {Frame} frame @param {Send} send */
  #hear = async (frame, send) => {
    const { type, id, event, shard, sender, timestamp } = frame;
    if (type !== "request" && type !== "broadcast") return;
    const handler = this.#handlers.get(event);
    if (!handler) return send({ type: "noHandler", id });
    const isBroadcast = type === "broadcast";
    this.#running++;
    try {
      const answer = await handler(frame.data, { event, shard, sender, sentAt: new Date(timestamp), isBroadcast });
      send({ type: "response", id, data: isBroadcast ? null : answer });
    } catch (error) {
      send({ type: "error", id, error: textOf(error) });
      this.#log(`a handler failed: ${traceOf(error)}`);
    } finally {
      if (--this.#running === 0) this.#finished();
    }
  };
}

/** @param {any} receiver */
function addressOf(receiver) {
  if (receiver?.guild !== undefined) return { guild: snowflake("guild", receiver.guild) };
  const shard = receiver?.shard ?? receiver;
  if (typeof shard !== "number") throw wrong("receiver", "a bot shard's number, or { guild: id }", receiver);
  return { shard: count("shard", shard) };
}

/** @param {any} client @returns {NonNullable<Api.ClusterOptions["sessions"]>} */
function sessionsOf(client) {
  const shards = client.ws?.shards ?? client.shards;
  if (!(shards instanceof Map)) {
    throw new ApoloError("malformed", "`client` is not one of discord.js, Eris or Oceanic: pass `sessions` instead");
  }
  // discord.js has had the first two names.
  return () => Array.from(shards.values(), (it) => [it.id, it.sessionInfo?.sessionId ?? it.sessionId ?? it.sessionID]);
}

/** @param {string | undefined} given @param {any} client */
function tokenOf(given, client) {
  const { DISCORD_TOKEN, DISCORD_TOKEN_FILE: tokenFile } = process.env;
  const token = given || client?.token || client?._token || client?.options?.auth || DISCORD_TOKEN;
  if (token || tokenFile) return { token: token?.replace(/^Bot\s+/i, ""), tokenFile };
  throw new ApoloError("noToken", "set DISCORD_TOKEN, pass the bot's `token`, or connect after `client.login()`");
}

/** @param {string | undefined} given */
function socketUrl(given) {
  const url = given || process.env.APOLO_GATEWAY_URL || GATEWAY_DEFAULT;
  const [, tls, host] = /^(?:http|ws)(s?):\/\/([^/,]+)(?:\/[^,]*)?$/.exec(url) ?? [];
  if (!host) throw wrong("url", `one address such as ${GATEWAY_DEFAULT} (\`apolo exec\` takes several)`, url);
  return `ws${tls}://${host}/apolo/v1/socket`;
}

/** @param {Api.ClusterOptions} options @returns {Promise<Api.Cluster>} */
export async function connectCluster(options = {}) {
  return new Cluster(only(options, ["client", "sessions", "url", "token", "log"])).open();
}
