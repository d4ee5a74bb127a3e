// Gives discord.js a `ProxyAgent`. Like one on another machine, this proxy reaches Discord, but not the bot's machine.
import { once } from "node:events";
import { createServer } from "node:http";
import { connect } from "node:net";
import { pipeline } from "node:stream";
import { ProxyAgent } from "undici";
import { options, run } from "./plain.mjs";

const discord = new URL(process.env.DISCORD_API);
const proxy = createServer((_, response) => response.writeHead(502).end()).listen(0, "127.0.0.1");
proxy.on("connect", ({ url }, socket) => {
  if (url !== discord.host) return socket.end("HTTP/1.1 502 Bad Gateway\r\n\r\n");
  socket.write("HTTP/1.1 200 OK\r\n\r\n");
  pipeline(socket, connect(discord.port, discord.hostname), socket, () => {});
});
await once(proxy, "listening");
options.rest.agent = new ProxyAgent(`http://127.0.0.1:${proxy.address().port}`);
await run();
