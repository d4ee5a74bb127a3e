// Writes the path of this platform's binary to descriptor 3, or says why there is none.
const { writeSync } = require("node:fs");
const { version, optionalDependencies } = require("./package.json");

const hasMusl = process.platform === "linux" && !process.report.getReport().header.glibcVersionRuntime;
const platform = `${process.platform}-${process.arch}${hasMusl ? "-musl" : ""}`;
const name = `@apolo-gateway/${platform}`;

function fail(why) {
  writeSync(2, `apolo: ${why}\n`);
  process.exit(1);
}

function installedVersion() {
  try {
    return require(`${name}/package.json`).version;
  } catch {
    return null;
  }
}

if (!(name in optionalDependencies)) fail(`there is no binary for ${platform}; build one with cargo`);
const installed = installedVersion();
if (installed === null) {
  fail(
    `the package ${name} with the binary is not installed. It is an optional dependency of apolo-gateway: ` +
      "install on this machine, without --omit=optional. If you install from files, name both of them.",
  );
}
if (installed !== version) fail(`apolo-gateway has version ${version}, but ${name} has ${installed}; install both again`);

writeSync(3, require.resolve(`${name}/bin/apolo`));
// A module in NODE_OPTIONS may have started a timer or a server.
process.exit(0);
