// Reports the files that the bot writes or holds in memory.
'use strict';

const { closeSync, constants, existsSync, openSync, realpathSync, writeSync } = require('node:fs');
const { join, resolve: resolvePath } = require('node:path');
const { fileURLToPath } = require('node:url');
const { variable } = require('./environment.cjs');
const { haltAt, reserved } = require('./reserved.cjs');
const { before, ignoreError } = require('./wrappers.cjs');

/** The most written files that a process reports. */
const WRITES_MAX = 1000;
/** The most files whose last reading it remembers. A bot reads its data early. */
const READS_MAX = 10_000;
const NO_DATA = /\/node_modules\/|\.[cm]?[jt]s$/;
/** A bot that replaces a file this long after it has read it holds the file in memory. */
const HELD_AFTER_MS = 5000;

const listed = { writes: new Set(), held: new Set() };

/** Reports the files that this process writes, and those that it holds in memory. */
function followFiles() {
  if (!variable('APOLO_PROCESS_REPORTS')) return;
  const readAt = new Map();
  const read = (path) => !NO_DATA.test(path) && (readAt.size < READS_MAX || readAt.has(path)) && readAt.set(path, performance.now());
  // A bot that finds no file starts with empty data, which it may hold just the same.
  const lookFor = (path) => NO_DATA.test(path) || existsSync(path) || read(path);
  const write = (path) => listFile('writes', path);
  const replace = (path) => {
    haltAt(path);
    if (reserved.length > 0) ignoreError(() => haltAt(realpathSync(path)));
    // No file is listed before the bot has connected, so a build adds nothing.
    write(path);
    if (performance.now() > readAt.get(path) + HELD_AFTER_MS) listFile('held', path, realpathSync);
  };
  const open = (path, flags) => {
    const has = (letters, bits) => (typeof flags === 'number' ? flags & bits : typeof flags === 'string' && letters.test(flags));
    if (has(/w/, constants.O_TRUNC)) return replace(path);
    if (!has(/a(?!.*\+)/, constants.O_WRONLY)) read(path);
    if (has(/[a+]/, constants.O_WRONLY | constants.O_RDWR)) write(path);
  };
  const fs = require('node:fs');
  /** For each function, the position of its file, and what it does to it. */
  const uses = {
    readFile: [0, read],
    exists: [0, lookFor],
    access: [0, lookFor],
    writeFile: [0, (path, _, options) => open(path, options?.flag ?? 'w')],
    appendFile: [0, write],
    open: [0, open],
    rename: [1, replace],
    copyFile: [1, replace],
  };
  for (const [name, [at, use]] of Object.entries(uses)) {
    const note = (...args) => {
      const [file, ...rest] = args.slice(at);
      if (typeof file === 'string' || file instanceof URL) {
        ignoreError(() => use(resolvePath(file instanceof URL ? fileURLToPath(file) : file), ...rest));
      }
    };
    for (const [owner, key] of [[fs, name], [fs, `${name}Sync`], [fs.promises, name]]) before(owner, key, note);
  }
}

/** Adds a path to a list, once. It throws while there is no list `writes`. */
function listFile(name, path, spell = String) {
  if (listed[name].has(path) || listed[name].size >= WRITES_MAX) return;
  const flags = constants.O_WRONLY | constants.O_APPEND | (name === 'writes' ? 0 : constants.O_CREAT);
  const line = `${existsSync(path) ? spell(path) : path}\n`;
  const descriptor = openSync(join(process.env.APOLO_PROCESS_REPORTS, name), flags);
  try {
    listed[name].add(path);
    writeSync(descriptor, line);
  } finally {
    closeSync(descriptor);
  }
}

module.exports = { followFiles };
