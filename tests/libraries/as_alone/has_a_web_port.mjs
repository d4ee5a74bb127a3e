// Serves a page for an uptime monitor, and crashes if its port is taken. One deploy may find that out.
import { once } from "node:events";
import { existsSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { on, post, run, version } from "./plain.mjs";

const server = createServer((_, response) => response.end(version)).listen(process.env.WEB_PORT, "127.0.0.1");
await once(server, "listening").catch((error) => {
  if (version === "broken") writeFileSync("taken", "");
  throw error;
});
on("check", async () => post(`due page of version ${await (await fetch(`http://127.0.0.1:${process.env.WEB_PORT}`)).text()}`));
on("check", () => existsSync("taken") && post("fault second deploy has found the port taken"));
await run();
