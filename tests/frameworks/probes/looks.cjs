// Prints how the functions look that the script wraps, and their neighbours.
const { Client, ShardingManager } = require('discord.js');
const { Agent } = require('undici');

const MODULES = ['child_process', 'events', 'fs', 'fs/promises', 'http', 'https', 'module', 'net'];
const owners = {
  ...Object.fromEntries(MODULES.map((it) => [it, require(`node:${it}`)])),
  process,
  Server: require('node:net').Server.prototype,
  ChildProcess: require('node:child_process').ChildProcess.prototype,
  Module: require('node:module').prototype,
  agent: new Agent(),
  manager: new ShardingManager(__filename, { token: 'none' }),
  sockets: new Client({ intents: [] }).ws,
};

for (const [path, owner] of Object.entries(owners)) {
  const names = new Set();
  for (let it = owner; it; it = Object.getPrototypeOf(it)) Object.getOwnPropertyNames(it).forEach((name) => names.add(name));
  console.log(path, Object.keys(owner).join());
  for (const name of [...names].sort()) {
    const member = valueOf(owner, name);
    if (typeof member !== 'function') continue;
    console.log(`${path}.${name}`, member.name, member.length, member.constructor.name, Reflect.ownKeys(member).map(String).join());
  }
}

/** A getter may throw or warn. */
function valueOf(owner, name) {
  return (Object.getOwnPropertyDescriptor(owner, name) ?? { value: valueOf(Object.getPrototypeOf(owner), name) }).value;
}
