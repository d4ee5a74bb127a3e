// A stream of server-sent events that always reconnects, and knows how old its last message is.

// The server sends something every second. It closes a stream now and then, and the browser reconnects within this
// time.
const QUIET_MAX_MS = 4_500;
// After this time the page marks its data as old, because old data that looks fresh is worse than none.
const STALE_AFTER_MS = 10_000;
const RETRY_MS = [500, 1_000, 2_000, 4_000, 5_000];

export class Stream {
  // `handlers` has a function for each kind of event, which gets the event's data and id. `opened` is called when a new
  // source is open. Its events do not continue the earlier ones, as they do after the browser itself has reconnected.
  constructor(url, handlers, { opened = () => {}, watch = false } = {}) {
    Object.assign(this, { url, handlers, opened, watch, tries: 0, lastAt: null });
    this.open();
  }

  open() {
    clearTimeout(this.timer);
    this.source?.close();
    this.closed = false;
    this.openedAt = Date.now();
    const source = new EventSource(this.url);
    this.source = source;
    let first = true;
    source.onopen = () => {
      if (first) this.opened();
      first = false;
    };
    // The browser retries a broken connection, but gives up after any answer other than 200.
    source.onerror = () => {
      if (source === this.source && source.readyState === EventSource.CLOSED) this.retry();
    };
    for (const [kind, handle] of Object.entries(this.handlers)) {
      source.addEventListener(kind, (event) => {
        if (source !== this.source) return;
        let data;
        try {
          data = JSON.parse(event.data);
        } catch {
          return;
        }
        this.lastAt = Date.now();
        this.tries = 0;
        handle(data, event.lastEventId);
      });
    }
  }

  retry() {
    clearTimeout(this.timer);
    const pause = RETRY_MS[Math.min(this.tries++, RETRY_MS.length - 1)];
    this.timer = setTimeout(() => !this.closed && this.open(), pause);
  }

  close() {
    this.closed = true;
    clearTimeout(this.timer);
    this.source.close();
  }

  // Returns `opening`, `live`, `reconnecting` or `stale`.
  state(now = Date.now()) {
    const quiet = now - (this.lastAt ?? this.openedAt);
    // If the other end has disappeared, the connection would stay open and silent for many minutes.
    if (this.watch && quiet > STALE_AFTER_MS && now - this.openedAt > STALE_AFTER_MS && !this.closed) this.open();
    if (this.lastAt === null) return quiet > STALE_AFTER_MS || this.tries > 1 ? 'stale' : 'opening';
    if (quiet > STALE_AFTER_MS) return 'stale';
    return quiet > QUIET_MAX_MS ? 'reconnecting' : 'live';
  }
}
