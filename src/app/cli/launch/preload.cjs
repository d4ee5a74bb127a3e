// `apolo exec` has Node.js load this file before the bot, in every process and worker thread. It sends requests for
// Discord's REST API and gateway to the node at APOLO_GATEWAY_URL, and changes no other request.
//
// Libraries use one of two HTTP clients: `node:http`, as the package `ws` does, or undici, which is also behind `fetch`
// and `WebSocket`. Both get the node's address before they connect, so the `Host` header names the node.
'use strict';

const EventEmitter = require('node:events');
const { writeFileSync } = require('node:fs');
const { syncBuiltinESMExports } = require('node:module');
const { isIPv6 } = require('node:net');
const { join } = require('node:path');
const { urlToHttpOptions } = require('node:url');

const REST_HOST = /^((canary|ptb)\.)?discord(app)?\.com$/;
const GATEWAY_HOST = /^gateway(-[a-z0-9-]+)?\.discord\.gg$/;
const GATEWAY_PATH = /^\/\?(.*&)?v=\d/;

const node = process.env.APOLO_GATEWAY_URL && new URL(process.env.APOLO_GATEWAY_URL);
const reported = new Set();

if (node) {
  redirectHttp();
  redirectUndici();
}

function redirectHttp() {
  const modules = { 'http:': require('node:http'), 'https:': require('node:https') };
  const originals = {};
  for (const [protocol, module] of Object.entries(modules)) {
    originals[protocol] = { request: module.request, get: module.get };
    for (const name of ['request', 'get']) {
      module[name] = function (...args) {
        const options = optionsAtNode(protocol, args);
        if (!options) return originals[protocol][name].apply(this, args);
        const callback = args.find((argument) => typeof argument === 'function');
        return originals[node.protocol][name](options, callback);
      };
    }
  }
  syncBuiltinESMExports();
}

/** The options that send a call of `request([url], [options], [callback])` to the node, if it belongs there. */
function optionsAtNode(protocol, [first, second]) {
  const url = typeof first === 'string' || first instanceof URL ? parse(first) : undefined;
  const options = url ? { ...urlToHttpOptions(url), ...second } : { ...first };
  if (options.socketPath) return undefined;

  const host = options.hostname || options.host || 'localhost';
  const origin = `${protocol}//${isIPv6(host) ? `[${host}]` : host}:${options.port ?? ''}`;
  const headers = Object.entries(options.headers ?? {});
  const isWebSocket = headers.some(([name]) => name.toLowerCase() === 'upgrade');
  if (!goesToNode(origin, options.path, isWebSocket)) return undefined;

  const { hostname, port } = urlToHttpOptions(node);
  // These were chosen for a connection to Discord.
  for (const name of ['agent', 'createConnection', 'defaultPort', 'host', 'servername']) delete options[name];
  if (!Array.isArray(options.headers)) {
    options.headers = Object.fromEntries(headers.filter(([name]) => name.toLowerCase() !== 'host'));
  }
  return { ...options, protocol: node.protocol, hostname, port };
}

// A process can have many copies of undici: the one in Node.js, packages, and copies inside bundles. Each sends all its
// requests through dispatchers, and each dispatcher is an `EventEmitter`, whose constructor calls `init`.
function redirectUndici() {
  const { init } = EventEmitter;
  EventEmitter.init = function (...args) {
    const prototype = Object.getPrototypeOf(this);
    if (isDispatcher(prototype)) {
      this.dispatch = function (options, ...rest) {
        const isForNode = goesToNode(options?.origin, options?.path, Boolean(options?.upgrade));
        return prototype.dispatch.call(this, isForNode ? { ...options, origin: node.origin } : options, ...rest);
      };
    }
    return init.apply(this, args);
  };
}

/** Whether this has the shape of undici's `DispatcherBase`. A bundler may have changed the names of classes. */
function isDispatcher(prototype) {
  return prototype !== null && ['dispatch', 'close', 'closed', 'destroy', 'destroyed'].every((it) => it in prototype);
}

/** Whether a request belongs to the node. If so, `apolo exec` is told of it. */
function goesToNode(origin, path, isWebSocket) {
  const url = parse(origin);
  if (!url) return false;

  const isNode = url.origin === node.origin;
  // Seyfert takes only the host name from the gateway's URL, and always uses TLS on port 443.
  const isNodeWithoutPort = url.hostname === node.hostname && !url.port && GATEWAY_PATH.test(path);
  const goes = isWebSocket
    ? isNode || isNodeWithoutPort || GATEWAY_HOST.test(url.hostname)
    : (isNode || REST_HOST.test(url.hostname)) && /^\/api\//.test(path);
  if (goes) report(isWebSocket ? 'gateway' : 'rest');
  return goes;
}

/** Creates an empty file beside this one. From these files, `apolo exec` explains why a bot has not connected. */
function report(name) {
  if (reported.has(name)) return;
  reported.add(name);
  try {
    writeFileSync(join(__dirname, name), '');
  } catch {
    // The bot works without the file.
  }
}

function parse(url) {
  try {
    return new URL(url);
  } catch {
    return undefined;
  }
}
