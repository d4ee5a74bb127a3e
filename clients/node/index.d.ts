/** Where to connect to. Everything has a default from the environment. */
export interface ConnectOptions {
  /** The node's address. Default: `APOLO_BOT_URL`, or `ws://127.0.0.1:3001/bot/v1`. */
  url?: string;
  /** Default: `APOLO_BOT_TOKEN`. */
  token?: string;
  /** A file with the token, such as `bot.token` in the node's data directory. Default: `APOLO_BOT_TOKEN_FILE`. */
  tokenFile?: string;
  /** Takes lines about lost connections and failed handlers. Default: `console.warn`. */
  log?: (line: string) => void;
}

/** A shard by its number or by one of its guilds, or a node by its name or id. */
export type Receiver = number | { shard: number } | { guild: string } | { node: string };

/** Every shard, or every node. */
export type Everyone = "all" | "nodes";

/** The answers of several receivers, by shard number or node id. */
export interface Answers<T> {
  answers: Record<string, T>;
  failed: Record<string, ApoloError>;
}

/** A shard, or a node by its id. */
export interface Peer {
  shard?: number;
  node?: string;
}

export interface Message {
  event: string;
  sender: Peer;
  /** The shard or node that this call of the handler is for. */
  receiver: Peer;
  sentAt: Date;
  /** The answer to a broadcast is sent to nobody. */
  isBroadcast: boolean;
}

/** Returns the answer: anything that JSON can express. In `data`, an id from Python is a string. */
export type Handler = (data: any, message: Message) => unknown;

/** A gateway event of one of this node's shards. */
export interface GatewayEvent {
  name: string;
  shard: number;
  /** With `shard` and `sequence`, it identifies the event. */
  session: number;
  sequence: number;
  /** It grows whenever the shard moves to another node. */
  epoch: string;
  /** The event may have been handled before. */
  redelivered: boolean;
}

/** By Discord's names, such as `MESSAGE_CREATE`. An event counts as handled when its handler has returned. */
export type EventHandlers = Record<string, (data: any, event: GatewayEvent) => unknown>;

export interface SubscribeOptions {
  /** Processes with the same group share the events of their node. Default: `bot`. */
  group?: string;
  /** How many events are handled at once. Default: 1,024. */
  window?: number;
  /** All guilds of a shard that this process has from now on. `onGuild` gets each of them. */
  onGuilds?: (shard: number, ids: string[]) => unknown;
  /** A guild as in Discord's `GUILD_CREATE`. It replaces what you have of the guild. */
  onGuild?: (shard: number, guild: any) => unknown;
}

export interface JobOptions {
  /** The job starts no earlier than after so many ms. A fraction is rounded up; a negative delay is none. */
  delay?: number;
  /** The job starts no earlier than at this time, in place of `delay`. A number is in ms since 1970. */
  at?: Date | number;
  /** Jobs of a higher priority always start first. Default: `normal`. */
  priority?: "high" | "normal" | "low";
  /** How often the job is tried. Default: 12 times, with growing pauses. */
  attempts?: number;
  /** A key. The job is only added if the queue has no other job with this key, except for failed ones. */
  once?: string;
  /**
   * Only in a handler of `subscribe`. If the event is delivered again, it adds no second job of this name to the queue,
   * even if the first one is done.
   */
  oncePerEvent?: boolean;
}

export interface NewJob {
  name: string;
  /** Anything that JSON can express. */
  data?: unknown;
  opts?: JobOptions;
}

export interface AddedJob {
  id: number;
  /** False if there was a job with this key, or for this event. Then this is that job's id. */
  isNew: boolean;
}

/** Adds jobs to a queue, which need not be created. */
export interface Queue {
  add(name: string, data?: unknown, opts?: JobOptions): Promise<AddedJob>;
  /** Adds all jobs or none: at most 256, and 96 KiB. */
  addBulk(jobs: NewJob[]): Promise<AddedJob[]>;
  /**
   * Adds a job whenever a cron pattern matches, in place of an earlier schedule of this name. `zone` is a time zone such as
   * `Europe/Berlin`; the default is UTC. A bot can set its schedules at each start.
   */
  schedule(name: string, pattern: string, data?: unknown, options?: { zone?: string }): Promise<void>;
  /** Ends a schedule. Its last job stays. */
  unschedule(name: string): Promise<void>;
}

/** A job that a handler runs. */
export interface Job<T = any> {
  readonly id: number;
  /** It grows with each run of the job. Send it along when you write to another system. */
  readonly run: number;
  readonly queueName: string;
  readonly name: string;
  /** A `number` stays one. An id that was sent from Python, or as a BigInt, is a string of its digits. */
  readonly data: T;
  /** How often the job was tried before and failed. */
  readonly attemptsMade: number;
  /** When the job was added, in ms since 1970. */
  readonly timestamp: number;
  /** For a Discord message that this job sends: with `enforceNonce`, a repeated job does not send it twice. */
  readonly nonce: string;
  /** Is aborted when the job was removed, was given to another worker, or has reached its time limit. */
  readonly signal: AbortSignal;
  /** Return this to write keys and add jobs together with the end of this job: all of it, or nothing. */
  done(): JobEnd;
  /** Return this to run the job again after so many ms. That counts as no attempt. */
  againAfter(delay: number): object;
}

export interface JobEnd {
  put(namespace: string, key: string, value: string | Uint8Array, options?: PutOptions): JobEnd;
  increment(namespace: string, key: string, by?: number, options?: { ttl?: number }): JobEnd;
  add(queue: string, name: string, data?: unknown, opts?: JobOptions): JobEnd;
}

/** The job is done when this has returned. If it throws, the job is tried again later. */
export type JobHandler<T = any> = (job: Job<T>) => unknown;

export interface WorkOptions {
  /** How many jobs of the queue this process runs at once. Default: 16. */
  atOnce?: number;
  /** The time limit of an attempt, in ms. Default: 10 minutes. */
  withinMs?: number;
}

export interface Health {
  status: string;
  totalShards: number;
  readyShards: number;
  totalGuilds: number;
  totalMembers: number;
}

/** A connection to a node. It is made again whenever it ends. */
export interface Apolo {
  /** Asks a handler elsewhere and returns its answer. The `timeout` is in ms (default 30,000, at most 300,000). */
  request<T = any>(receiver: Everyone, event: string, data?: unknown, options?: { timeout?: number }): Promise<Answers<T>>;
  request<T = any>(receiver: Receiver, event: string, data?: unknown, options?: { timeout?: number }): Promise<T>;
  /** Sends a message to every shard or node, without answers. */
  broadcast(receiver: Everyone, event: string, data?: unknown): Promise<void>;
  /** Handles messages of this name. An `idempotent` handler may run twice for one message. */
  registerHandler(event: string, handler: Handler, options?: { idempotent?: boolean }): void;
  /** Key-value data that all nodes share. */
  kv(namespace: string): Namespace;
  /** Runs the jobs of a queue. Call it again to change the options. */
  work<T = any>(queue: string, handler: JobHandler<T>, options?: WorkOptions): Promise<void>;
  /** A queue of jobs, which survive this process and its node. */
  jobs(queue: string): Queue;
  /** How many shards are ready, and how many guilds and members the bot has. */
  health(): Promise<Health>;
  /** Receives gateway events. Not needed beside a client that is connected to the node as if it were Discord. */
  subscribe(handlers: EventHandlers, options?: SubscribeOptions): Promise<void>;
  /** Goes on until the connection ends. For a sidecar that gets SIGTERM and has to end after its node. */
  stopReconnecting(): void;
  /** Lets running handlers finish, for at most 10 s, and closes the connection. Other workers run the jobs that are left. */
  close(): Promise<void>;
}

/** What a key must hold before a change; otherwise there is a {@link ConflictError}. */
export type Expected = "anything" | "absent" | { revision: number } | { value: string | Uint8Array };

export interface PutOptions {
  /** How long the key lives, in ms. */
  ttl?: number;
  expected?: Expected;
}

export interface Entry {
  key: string;
  kind: string;
  /** Text, or bytes that are not UTF-8. */
  value?: string | Uint8Array;
  /** Of a counter; of a leaderboard, the number of its members. Counts and scores beyond 2^53 are BigInts. */
  number?: number;
  /** Of a lock. */
  holder?: string;
  /** Revisions. */
  created: number;
  modified: number;
  /** How long the key still lives, in ms. */
  ttlMs?: number;
}

export interface Change {
  revision: number;
  key: string;
  change: "put" | "count" | "score" | "acquired" | "released" | "deleted" | "expired";
  value?: string | Uint8Array;
  number?: number;
  /** The leaderboard's member, or the lock's holder. */
  name?: string;
}

export interface Namespace {
  /** A key's text, or `null`. */
  get(key: string): Promise<string | null>;
  /** All there is about a key, or `null`. */
  entry(key: string): Promise<Entry | null>;
  /** The entries whose keys begin with `prefix`, in order. */
  list(prefix?: string): AsyncIterableIterator<Entry>;
  /** Returns the new revision. */
  put(key: string, value: string | Uint8Array, options?: PutOptions): Promise<number>;
  /** Returns whether there was such a key. */
  delete(key: string, options?: { expected?: Expected }): Promise<boolean>;
  /** Adds to a counter and returns the new count. The `ttl` in ms counts from the first increment. */
  increment(key: string, by?: number | bigint, options?: { ttl?: number }): Promise<number>;
  /** Changes of keys that begin with `prefix`, from now on. */
  watch(prefix?: string): AsyncIterableIterator<Change>;
  leaderboard(key: string): Leaderboard;
  /** Takes a lock, or throws a {@link ConflictError} if it is taken. The `ttl` is in ms (default 15,000). */
  lock(key: string, options?: { ttl?: number }): Promise<Lock>;
}

export interface Leaderboard {
  /** Returns the new score. */
  add(member: string, points: number | bigint): Promise<number>;
  set(member: string, score: number | bigint): Promise<void>;
  remove(member: string): Promise<void>;
  /** The highest scores. Default: 10 of them. */
  top(most?: number): Promise<{ member: string; score: number }[]>;
}

/** A lock that is renewed until it is released. If the process dies, it is free again after its `ttl`. */
export interface Lock {
  /** It grows each time the lock is taken. Send it along when you write to another system. */
  readonly token: number;
  /** Whether this process still has the lock. */
  readonly isHeld: boolean;
  release(): Promise<void>;
}

/** An operation failed. Unless it is one of the errors below, nothing was done. */
export class ApoloError extends Error {
  constructor(code: string, message: string);
  /** For example `noHandler`, `unavailable`, `overloaded`, `notConnected` or `closed`. */
  readonly code: string;
}

/** A condition does not hold: a lock is taken, or a key has another value than expected. */
export class ConflictError extends ApoloError {}

/** The handler has run, and failed with this message. */
export class HandlerError extends ApoloError {}

/** The operation may have been carried out: the answer did not come in time, or the connection ended before. */
export class InDoubtError extends ApoloError {}

/** A job's handler throws this if another attempt would fail too. */
export class UnrecoverableError extends Error {}

/** Connects to a node, and tries until there is one. Rejects if the node refuses this client, with its reason. */
export function connect(options?: ConnectOptions): Promise<Apolo>;

export interface ClusterOptions {
  /** A client of discord.js, Eris or Oceanic. This process then gets the messages for its bot shards. */
  client?: object;
  /** For other libraries, in place of `client`: returns each bot shard of this process with the `session_id` of its READY. */
  sessions?: () => Iterable<[number, string | null | undefined]>;
  /** Any node's gateway. Default: `APOLO_GATEWAY_URL`, which apolo sets for its bot, or `http://127.0.0.1:7420`. */
  url?: string;
  /** The bot's token. Default: that of `client`, `DISCORD_TOKEN`, or the file that `DISCORD_TOKEN_FILE` names. */
  token?: string;
  /** Takes lines about lost connections and failed handlers. Default: `console.warn`. */
  log?: (line: string) => void;
}

/** One of Discord's ids. */
export type Snowflake = string | bigint;

/** A bot shard by its number, or by one of its guilds. */
export type BotShard = number | { shard: number } | { guild: Snowflake };

export interface ShardRequestOptions {
  /** How long to wait, also for a bot shard without a process. Default: 30 s; at most 300 s. */
  timeout?: number;
  /** The handler may run twice. The request is then repeated if a process or a node fails before the answer. */
  idempotent?: boolean;
}

export interface ShardMessage {
  event: string;
  /** The bot shard that this call of the handler is for. */
  shard: number;
  /** The sender's first bot shard, if it has one. */
  sender: number | null;
  sentAt: Date;
  /** The answer to a broadcast is sent to nobody. */
  isBroadcast: boolean;
}

/** Returns the answer: anything that JSON can express. */
export type ShardHandler = (data: any, message: ShardMessage) => unknown;

/** The data of Discord's `GUILD_CREATE`. Only the usual fields are named here. */
export interface Guild {
  id: string;
  name: string;
  icon: string | null;
  owner_id: string;
  member_count: number;
  channels: { id: string; type: number; name: string; position: number; parent_id?: string | null; [field: string]: unknown }[];
  roles: { id: string; name: string; position: number; permissions: string; managed: boolean; [field: string]: unknown }[];
  [field: string]: unknown;
}

/** Discord's guild member object. */
export interface Member {
  user: { id: string; username: string; avatar: string | null; [field: string]: unknown };
  nick?: string | null;
  roles: string[];
  [field: string]: unknown;
}

export interface ListedGuild {
  id: string;
  /** `null` until Discord has sent the guild. */
  memberCount: number | null;
}

export interface GuildPage {
  guilds: ListedGuild[];
  /** The value of `after` for the next page, unless this is the last one. */
  next: string | null;
  totalGuilds: number;
  totalMembers: number;
}

/** All bot shards and guilds, through any node. A guild that can't be reached is an error with the code `unavailable`. */
export interface Cluster {
  /** Handles messages of this name, once for each bot shard of this process. Call it right after connecting. */
  registerHandler(event: string, handler: ShardHandler): void;
  /** Returns the answer of the process that has the bot shard. */
  request<T = any>(receiver: BotShard, event: string, data?: unknown, options?: ShardRequestOptions): Promise<T>;
  /** Asks all bot shards. Each is either in `answers` or in `failed`. */
  requestAll<T = any>(event: string, data?: unknown, options?: ShardRequestOptions): Promise<Answers<T>>;
  /** Tells all bot shards, and waits for none. Those that are `missing` get the message if they return within 30 s. */
  broadcast(event: string, data?: unknown): Promise<{ missing: number[] }>;
  /** `null` if the bot is not in the guild. */
  guild(guild: Snowflake): Promise<Guild | null>;
  /** Those of up to 200 guilds that the bot is in. */
  guildsAmong(guilds: Iterable<Snowflake>): Promise<ListedGuild[]>;
  /** All guilds, in the order of their ids. A page has 200 by default, and at most 1,000. */
  guilds(options?: { after?: Snowflake | null; limit?: number }): Promise<GuildPage>;
  /** `null` if the user or the bot is not in the guild. */
  member(guild: Snowflake, user: Snowflake): Promise<Member | null>;
  /** What a member may do in a guild or a channel, as Discord's bits. `null` if one of them is unknown. */
  permissions(guild: Snowflake, user: Snowflake, channel?: Snowflake): Promise<bigint | null>;
  /** Lets running handlers finish, for at most 10 s, and closes the connection. */
  close(): Promise<void>;
}

/** Connects to the cluster's gateway, and tries until a node answers. Rejects if the token is wrong. */
export function connectCluster(options?: ClusterOptions): Promise<Cluster>;
