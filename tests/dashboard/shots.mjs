// Saves pictures of a node's dashboard at two widths: `node shots.mjs PATH URL`.

import { launch } from './browser.mjs';

const [path, url] = process.argv.slice(2);
const browser = await launch();
const page = await browser.newPage();
await page.goto(url);
await page.waitForSelector('#reasons li');
for (const width of [1_280, 400]) {
  await page.setViewport({ width, height: 800 });
  await page.screenshot({ path: `${path}-${width}.png`, fullPage: true });
}
await browser.close();
