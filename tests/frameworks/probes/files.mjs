// Uses files in many ways. It holds those in memory whose names begin with `held`.
import fs from 'node:fs';
import { access, readFile, writeFile } from 'node:fs/promises';
import { createRequire } from 'node:module';
import { resolve } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';

const READ = ['held-written', 'held-renamed', 'held-streamed', 'appended', 'flagged', 'reread', 'early'];
for (const name of [...READ, 'held-required', 'held-imported', 'held-promised']) fs.writeFileSync(`${name}.json`, '{}');
for (const name of READ) fs.readFileSync(`${name}.json`, 'utf8');
createRequire(import.meta.url)(resolve('held-required.json'));
await import(resolve('held-imported.json'), { with: { type: 'json' } });
await readFile('held-promised.json');
await readFile('held-missing.json').catch(() => {});
fs.writeFileSync('early.json', '{}');
fs.writeFileSync('found.json', '{}');
for (const name of ['held-sought', 'found', 'sought-again']) fs.existsSync(`${name}.json`);
await access('held-accessed.json').catch(() => {});

await pause(5100);

for (const name of ['held-written', 'held-required', 'held-imported', 'held-missing', 'status']) fs.writeFileSync(`${name}.json`, '{}');
await writeFile('held-promised.json', '{}');
fs.renameSync('status.json', 'held-renamed.json');
fs.createWriteStream('held-streamed.json').end('{}');
fs.appendFileSync('appended.json', '{}');
await writeFile('flagged.json', '{}', { flag: 'a' });
fs.writeFileSync('reread.json', fs.readFileSync('reread.json'));
fs.existsSync('sought-again.json');
for (const name of ['held-sought', 'held-accessed', 'found', 'sought-again']) fs.writeFileSync(`${name}.json`, '{}');
