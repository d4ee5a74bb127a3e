// Writes the package.json of the command's package, and that of one platform's package. For deploy/packages.
import { writeFileSync } from "node:fs";

const [version, os, cpu, commandFolder, platformFolder, musl] = process.argv.slice(2);
const PLATFORMS = ["darwin-arm64", "darwin-x64", "linux-arm64", "linux-arm64-musl", "linux-x64", "linux-x64-musl"];

function write(folder, manifest) {
  // `preferUnplugged` keeps Yarn from leaving the package in a zip file, where the system can't run it.
  const whole = { ...manifest, version, license: "MIT OR Apache-2.0", preferUnplugged: true };
  writeFileSync(`${folder}/package.json`, `${JSON.stringify(whole, null, 2)}\n`);
}

write(commandFolder, {
  name: "apolo-gateway",
  description: "Runs a Discord bot's gateway shards as one highly available service, with no external state store",
  keywords: ["discord", "gateway", "sharding", "raft"],
  // Yarn gives a script with another ending to Node.js.
  bin: { apolo: "apolo.bin" },
  os: ["darwin", "linux"],
  optionalDependencies: Object.fromEntries(PLATFORMS.map((it) => [`@apolo-gateway/${it}`, version])),
});
write(platformFolder, {
  name: `@apolo-gateway/${os}-${cpu}${musl}`,
  description: `The binary of apolo-gateway for ${os} on ${cpu}`,
  os: [os],
  cpu: [cpu],
  ...(os === "linux" && { libc: [musl ? "musl" : "glibc"] }),
});
