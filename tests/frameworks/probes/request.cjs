// `node request.cjs CLIENT URL…` requests each URL with this HTTP client. All host names lead to this machine.
const dns = require('node:dns');
const { once } = require('node:events');
const http = require('node:http');
const https = require('node:https');
const { Worker } = require('node:worker_threads');

const { lookup } = dns;
dns.lookup = (_name, ...rest) => lookup('127.0.0.1', ...rest);

const moduleFor = (url) => (url.startsWith('https:') ? https : http);
const answer = async (request) => (await once(request, 'response'))[0].toArray();
// The servers of the tests refuse every WebSocket once they have seen its request.
const refusal = (socket) => new Promise((resolve) => socket.addEventListener('error', resolve));

const CLIENTS = {
  fetch: async (url) => (await fetch(url)).text(),
  undici: async (url) => (await require('undici').request(url)).body.text(),
  latestUndici: async (url) => (await require('undici-latest').request(url)).body.text(),
  undiciWithAgent: async (url) => {
    const { Agent, request } = require('undici');
    await (await request(url, { dispatcher: new Agent() })).body.text();
  },
  undiciWithProxy: async (url) => {
    const { ProxyAgent, request } = require('undici');
    await (await request(url, { dispatcher: new ProxyAgent(process.env.HTTP_PROXY) })).body.text();
  },
  // The `fetch` of Node.js takes no dispatcher of the undici that discord.js brings.
  fetchWithProxy: async (url) => (await fetch(url, { dispatcher: new (require('undici-latest').EnvHttpProxyAgent)() })).text(),
  // As global-agent and NODE_USE_ENV_PROXY do.
  httpWithProxy: (url) => {
    const { hostname, port } = new URL(process.env.HTTP_PROXY);
    http.globalAgent = Object.assign(new http.Agent(), { createConnection: () => require('node:net').connect(port, hostname) });
    return CLIENTS.httpWithUrl(url);
  },
  httpWithUrl: (url) => answer(moduleFor(url).get(url)),
  httpWithOptions: (url) => {
    const { hostname, port, pathname, search, host } = new URL(url);
    const { Agent, request } = moduleFor(url);
    const options = { host: hostname, port, path: pathname + search, headers: { host }, agent: new Agent() };
    return answer(request(options).end());
  },
  httpImported: async (url) => answer((await import(`node:${new URL(url).protocol.slice(0, -1)}`)).get(url)),
  worker: (url) => once(new Worker(__filename, { argv: ['fetch', url] }), 'exit'),
  ws: (url) => refusal(new (require('ws'))(url)),
  undiciWebSocket: (url) => refusal(new (require('undici').WebSocket)(url)),
};

(async () => {
  const [client, ...urls] = process.argv.slice(2);
  for (const url of urls) await CLIENTS[client](url);
})();
