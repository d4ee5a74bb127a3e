// Sends requests for Discord's REST API and gateway to the node at APOLO_GATEWAY_URL, and changes no other request.
// Clients get the node's address before they connect, so the `Host` header names the node.
'use strict';

const Module = require('node:module');
const { isIPv6 } = require('node:net');
const { urlToHttpOptions } = require('node:url');
const threads = require('node:worker_threads');
const { reportConnection } = require('./children.cjs');
const { followEvents } = require('./connections.cjs');
const { isNodeJs, isPermitted, node, parse, variable } = require('./environment.cjs');
const { answerHello, hasKnownClient, starts } = require('./readiness.cjs');
const { notePost, report, reportLife, reportOfProcess } = require('./reports.cjs');
const { nameClient } = require('./threads.cjs');
const { wrap } = require('./wrappers.cjs');

const REST_HOST = /^((canary|ptb)\.)?discord(app)?\.com$/;
const GATEWAY_HOST = /^gateway(-[a-z0-9-]+)?\.discord\.gg$/;
const GATEWAY_PATH = /^\/\?(.*&)?v=\d/;

let hasCheckedPermission = false;

function redirectHttp() {
  const modules = { 'http:': require('node:http'), 'https:': require('node:https') };
  const originals = {};
  // The global agent may lead to a proxy, which can't reach the node.
  const { Agent, globalAgent } = modules[node.protocol];
  let agent;
  for (const [protocol, module] of Object.entries(modules)) {
    originals[protocol] = { request: module.request, get: module.get };
    for (const name of ['request', 'get']) {
      wrap(module, name, (original, self, args) => {
        const options = optionsAtNode(protocol, args);
        if (!options) return original.apply(self, args);
        const callback = args.find((argument) => typeof argument === 'function');
        agent ??= isNodeJs ? new Agent({ ...globalAgent.options, proxyEnv: undefined }) : undefined;
        return originals[node.protocol][name]({ ...options, agent }, callback);
      });
    }
  }
  Module.syncBuiltinESMExports();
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

  notePost(options);
  const { hostname, port } = urlToHttpOptions(node);
  // These were chosen for a connection to Discord.
  for (const name of ['agent', 'createConnection', 'defaultPort', 'host', 'servername']) delete options[name];
  if (!Array.isArray(options.headers)) {
    options.headers = Object.fromEntries(headers.filter(([name]) => name.toLowerCase() !== 'host'));
  }
  return { ...options, protocol: node.protocol, hostname, port, path: pathAtNode(options.path, isWebSocket) };
}

/** In Bun and Deno, `fetch` and `WebSocket` are not made of undici. */
function redirectGlobals() {
  const atNode = (address, isWebSocket) => {
    const url = parse(address);
    const path = url && url.pathname + url.search;
    return url && goesToNode(url.origin.replace(/^ws/, 'http'), path, isWebSocket) && node.origin + pathAtNode(path, isWebSocket);
  };
  wrap(globalThis, 'fetch', (original, self, [input, ...rest]) => {
    const isRequest = input instanceof Request;
    const url = atNode(isRequest ? input.url : input, false);
    return original.call(self, url && isRequest ? new Request(url, input) : url || input, ...rest);
  });
  globalThis.WebSocket = new Proxy(WebSocket, {
    construct(original, [address, ...rest], target) {
      const url = atNode(address, true);
      const socket = Reflect.construct(original, [url ? url.replace(/^http/, 'ws') : address, ...rest], target);
      if (url) {
        followEvents(socket);
        socket.addEventListener('message', ({ data }) => answerHello(socket, data), { once: true });
      }
      return socket;
    },
  });
}

/** undici, which is also behind `fetch` and `WebSocket`, sends all requests through its `DispatcherBase`. */
function redirectUndici(dispatcher) {
  let direct;
  wrap(dispatcher, 'dispatch', (dispatch, self, [options, ...rest]) => {
    const isForNode = goesToNode(options?.origin, options?.path, Boolean(options?.upgrade));
    // No known library uses undici's WebSocket, so it would never report ready.
    if (isForNode) options = { ...options, origin: node.origin, path: pathAtNode(options.path, options.upgrade, false) };
    if (isForNode) notePost(options);
    if (isForNode) direct ??= hasOwnConnector(dispatcher) && new dispatcher.constructor();
    return dispatch.call((isForNode && direct) || self, options, ...rest);
  });
}

/** Whether this is an `Agent` that makes its connections its own way, like those in a `ProxyAgent` and for SOCKS. */
function hasOwnConnector(dispatcher) {
  const field = (name) => dispatcher[Object.getOwnPropertySymbols(dispatcher).find((it) => it.description === name)];
  return field('clients') instanceof Map && typeof field('options')?.connect === 'function';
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
  if (goes) nameMissingPermission();
  if (goes) report(isWebSocket ? 'gateway' : 'rest');
  if (goes && isWebSocket) reportConnection();
  if (goes && isWebSocket && threads.isMainThread) reportLife();
  return goes;
}

/** A list in Deno's `--allow-net` has Discord's hosts, but not the node. Libraries may hide Deno's own error. */
function nameMissingPermission() {
  if (hasCheckedPermission) return;
  hasCheckedPermission = true;
  const host = `${node.hostname}:${node.port || (node.protocol === 'https:' ? 443 : 80)}`;
  if (isPermitted({ name: 'net', host })) return;
  console.error(`apolo: the bot needs Deno's permission to reach its node: add ${host} to --allow-net, or ${node.hostname} for any port`);
}

/** Says in the path of a gateway connection who connects, and whether it is starting. A request can pass here twice. */
function pathAtNode(path = '/', isWebSocket, isStarting = starts.size > 0) {
  if (!isWebSocket || /^\/apolo\/|[?&]apolo_start/.test(path)) return path;
  if (threads.isMainThread && !hasKnownClient()) reportOfProcess('unknown');
  const start = variable('APOLO_START_ID');
  const who = start && `apolo_start=${start}&${nameClient()}`;
  const query = [who, isStarting && 'apolo_starting=1'].filter(Boolean).join('&');
  return query ? path + (path.includes('?') ? '&' : '?') + query : path;
}

/** Whether this address of a gateway leads to the node. */
function isRedirected(address) {
  const url = parse(address);
  return Boolean(url) && (url.host === node.host || GATEWAY_HOST.test(url.hostname));
}

module.exports = { isRedirected, redirectGlobals, redirectHttp, redirectUndici };
