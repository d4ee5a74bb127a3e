const TICK_MS = 1_000;
/** A node pings every 10 s, and disconnects after 30 s without an answer. So a shorter block costs no connection. */
const BLOCKED_MS_MIN = 20_000;
/** How long a block counts as the reason for the end of a connection. */
const REASON_MS_MAX = 5_000;

/** Notices that the event loop has stood still. Without this, such a process only sees that its connection has ended. */
export class BlockWatch {
  #log;
  #now;
  #last;
  /** @type {{ reason: string, at: number } | undefined} */
  #block;
  #timer;

  /** @param {(line: string) => void} log */
  constructor(log, now = () => performance.now()) {
    this.#log = log;
    this.#now = now;
    this.#last = now();
    this.#timer = setInterval(() => this.reason(), TICK_MS).unref();
  }

  /** A sentence about a block that has just ended, if there was one. */
  reason() {
    const now = this.#now();
    if (now - this.#last >= BLOCKED_MS_MIN) {
      this.#block = { reason: `this process was blocked for ${Math.round((now - this.#last) / 1_000)} s`, at: now };
      const advice = "A node waits 30 s, and then gives its jobs and events to others. Move long work to a worker thread";
      this.#log(`${this.#block.reason}, probably by a handler that does not await. ${advice}`);
    }
    this.#last = now;
    return this.#block && now - this.#block.at < REASON_MS_MAX ? this.#block.reason : undefined;
  }

  stop() {
    clearInterval(this.#timer);
  }
}
