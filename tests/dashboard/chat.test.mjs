// The chat of `apolo dev` with real bots. `APOLO` names the binary, `CASE` one test, and `SHOTS` a folder for pictures.

import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';
import { setTimeout as pause } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';

import { launch, skip } from './browser.mjs';

const { APOLO, CASE, PATH, SHOTS } = process.env;
const WITHIN = 90_000;
const DESKTOP = { width: 1120, height: 720 };
const PHONE = { width: 375, height: 740 };

const file = (path) => fileURLToPath(new URL(path, import.meta.url));
const BOTS = {
  'discord.js': [process.execPath, file('../libraries/chat_discordjs.mjs')],
  'discord.py': [file('../libraries/.venv/bin/python'), file('../libraries/chat_discordpy.py')],
  'py-cord': [file('../chat/.venv/bin/python'), file('../chat/chat_pycord.py')],
};

/** A run of `apolo dev`, and its page. */
class Chat {
  said = '';
  complaints = [];

  /** @param {string[]} words */
  async open(context, words) {
    const cwd = mkdtempSync(join(tmpdir(), 'apolo-chat-'));
    this.folder = cwd;
    const env = { PATH, XDG_CACHE_HOME: cwd, TMPDIR: cwd };
    const browser = await launch();
    this.dev = spawn(APOLO, ['dev', '--guilds=2', '--event-rate=0', '--gateway-addr=127.0.0.1:0', ...words], { cwd, env, stdio: ['ignore', 'pipe', 'pipe'] });
    context.after(async () => {
      this.dev.kill('SIGKILL');
      await browser.close();
      rmSync(cwd, { recursive: true, maxRetries: 5 });
    });
    for (const output of [this.dev.stdout, this.dev.stderr]) output.on('data', (bytes) => { this.said += bytes; });
    await this.until(() => this.said.includes('the bot is ready'));
    this.url = new URL(this.said.match(/^chat +(\S+)/m)[1]);
    [this.page] = await browser.pages();
    this.page.setDefaultTimeout(WITHIN);
    this.page.on('console', (message) => message.type() === 'error' && this.complaints.push(message.text()));
    this.page.on('pageerror', (error) => this.complaints.push(error.message));
    await this.page.setViewport(DESKTOP);
    await this.page.goto(this.url.href);
    await this.page.waitForSelector('[data-link="live"] #commands button');
  }

  async until(holds) {
    for (const end = Date.now() + WITHIN; !await holds(); await pause(100)) assert.ok(Date.now() < end && this.dev.exitCode === null, `${holds}`);
  }

  texts = (selector) => this.page.$$eval(selector, (all) => all.map((it) => it.textContent));
  sees = (text, selector = '.from-bot .body') => this.until(async () => (await this.texts(selector)).some((it) => it.includes(text)));
  press = (label) => this.page.locator(`button::-p-text(${label})`).click();

  /** Enters each line into the field that has the focus by then. */
  async type(...lines) {
    await (await this.page.waitForSelector('#input:not([hidden])')).focus();
    for (const line of lines) {
      await this.page.keyboard.sendCharacter(line);
      await this.page.keyboard.press('Enter');
    }
  }

  /** Clicks twice before the simulator can answer, and checks that one turn is sent. */
  async doubleClick(selector) {
    const sent = await this.page.$eval(selector, (button) => {
      const real = window.fetch;
      let turns = 0;
      window.fetch = (url, options) => {
        if (url.endsWith('/say')) turns += 1;
        return real(url, options);
      };
      button.click();
      button.click();
      window.fetch = real;
      return turns;
    });
    assert.equal(sent, 1, selector);
  }

  /** Checks that keys reach the input without a click. */
  async takesKeys() {
    await this.page.keyboard.type('hi');
    assert.equal(await this.page.$eval('#input', (it) => it.value), 'hi');
    for (let keys = 2; keys > 0; keys--) await this.page.keyboard.press('Backspace');
  }

  /** Returns the bot's first answer to a message. */
  async ask(content) {
    const response = await fetch(new URL('say', this.url), { method: 'POST', body: JSON.stringify({ content, wait_ms: 60_000 }) });
    return (await response.json()).answers[0].content;
  }

  /** Waits until all events count as handled. Before that, a kill repeats them, and a second answer is an error. */
  settle() {
    const nodes = [...this.said.matchAll(/^node-\d +(http:\S+)/gm)].map(([, url]) => `${url}/api/v1/shards`);
    const isSettled = async (url) => (await (await fetch(url)).json()).some((it) => it.here && it.checkpoint >= it.sequence);
    return this.until(async () => (await Promise.all(nodes.map((url) => isSettled(url).catch(() => false)))).includes(true));
  }

  /** Checks that the page fits both widths. */
  async look(name) {
    for (const size of [PHONE, DESKTOP]) {
      await this.page.setViewport(size);
      assert.ok(await this.page.$$eval('html, #scroller', (all) => all.every((it) => it.scrollWidth <= it.clientWidth)), name);
      if (SHOTS) await this.page.screenshot({ path: join(SHOTS, `${name}-${size.width}.png`) });
    }
  }
}

/** @param {(chat: Chat) => Promise<void>} act */
function chatTest(name, words, act) {
  if (CASE && !name.startsWith(CASE)) return;
  test(name, { skip: skip || (!APOLO && 'APOLO names no binary'), timeout: 4 * WITHIN }, async (context) => {
    const chat = new Chat();
    try {
      await chat.open(context, words);
      await act(chat);
      assert.deepEqual(chat.complaints, []);
      assert.doesNotMatch(chat.said, /Traceback|Error|simulator lacks|could not decode/);
    } catch (error) {
      console.log(chat.said, chat.complaints, chat.page && await chat.texts('#transcript > *, #problem'));
      throw error;
    }
  });
}

/** Uses a command, a modal and a button. */
async function order(chat, count) {
  await chat.type('/ord');
  await chat.page.keyboard.sendCharacter(`${count}`);
  await chat.doubleClick('#send');
  await chat.sees(`${count} × Margherita`);
  await chat.press('Add a note');
  await (await chat.page.waitForSelector('#modal[open] [data-field]')).type(`${count} dips`);
  if (SHOTS) await chat.look('modal');
  await chat.doubleClick('#modal .primary');
  await chat.sees(`Noted: ${count} dips`);
  await chat.page.waitForSelector('#modal:not([open])');
  await chat.takesKeys();
  await chat.press('Confirm');
  await chat.sees(`Confirmed ${count}`);
  await chat.takesKeys();
}

for (const [library, command] of Object.entries(BOTS)) {
  chatTest(`${library} answers before and after a killed node`, ['--nodes=3', '--shards=1', '--', ...command], async (chat) => {
    await order(chat, 2);
    await promisify(execFile)(process.execPath, [file('../../examples/node/bot.test.mjs')], { env: { SIMULATOR: chat.url.origin } });
    await chat.settle();

    await chat.page.locator('#nodes .process:has(.badge) button').click();

    await chat.sees('was killed', '.note');
    // A message waits for the failover. A command would expire after three seconds.
    assert.equal(await chat.ask('!ping'), 'Pong!');
    await order(chat, 3);
    await chat.sees('connected again', '.note');
    assert.match((await chat.texts('.from-bot .timing')).at(-1), /^in [\d.]+ m?s$/);
    await chat.look(library);
  });
}

chatTest('page: draws what the bot sends', ['--shards=1', '--', ...BOTS['discord.js']], async (chat) => {
  const { page } = chat;
  await page.click('#slash');
  await chat.look('empty');
  await page.keyboard.press('Backspace');
  await order(chat, 1);

  const markup = '<img src=x><script>1</script> [a](javascript:1)';
  await chat.type('/echo');
  await page.keyboard.sendCharacter(markup);
  await chat.sees('1), please', '#picker li');
  await chat.look('options');
  await page.keyboard.press('Enter');
  await page.keyboard.press('Enter');
  await chat.sees(`${markup}!`);
  assert.deepEqual(await chat.texts('#transcript :is(img, script, a)'), []);

  await chat.type('/menu');
  await chat.sees('"type": 12', '.json');
  await chat.look('menu');
  await page.select('#transcript select', 'large');
  await chat.sees('One large pizza');
  for (const box of (await page.$$('#transcript [type="checkbox"]')).slice(0, 2)) await box.click();
  await chat.press('Choose');
  await chat.sees('2 guests');

  for (const [command, key, answer] of [['/quote', 'ArrowDown', '“2 guests”'], ['/mod ban', 'End', 'Deleted 2']]) {
    await chat.type(command);
    await page.keyboard.press(key);
    await page.click('#send');
    await chat.sees(answer);
  }
  await chat.sees('Banned for too much pineapple');
  assert.equal((await chat.texts('.deleted')).length, 2);
  await page.emulateMediaFeatures([{ name: 'prefers-color-scheme', value: 'dark' }]);
  await chat.look('moderation');
});

for (const nodes of [1, 3]) {
  const slow = ['sh', '-c', 'sleep 6; exec "$@"', 'sh', ...BOTS['discord.js']];
  chatTest(`note: a command waits for the killed bot of ${nodes} nodes`, [`--nodes=${nodes}`, '--shards=1', ...(nodes === 1 ? ['--hold-commands=2min'] : []), '--', ...slow], async (chat) => {
    await chat.page.locator('#kill-bot').click();
    await chat.sees('the bot was killed', '.note');
    // The note comes with the signal. A command that is written to a process before it has ended is never held.
    await chat.until(() => chat.said.includes('the bot has crashed'));

    await chat.type('/ord', '2');

    await chat.sees('The bot is restarting');
    await chat.look('note');
    await chat.sees('2 × Margherita');
    await chat.sees('Done.');
    await chat.press('dismiss');
    await chat.until(async () => !(await chat.texts('.from-bot .body')).includes('Done.'));
    await chat.press('Confirm');
    await chat.sees('Confirmed 2');
  });
}

for (const nodes of [1, 3]) {
  chatTest(`page: only its own buttons kill and deploy the bot of ${nodes} nodes`, [`--nodes=${nodes}`, '--shards=1', '--', ...BOTS['discord.js']], async (chat) => {
    const pids = [await chat.ask('!pid')];
    const site = createServer((_, response) => response.end('another site')).listen(0, '127.0.0.1').unref();
    const tab = await chat.page.browser().newPage();
    await tab.goto(`http://127.0.0.1:${site.address().port}`);
    await tab.evaluate((url) => fetch(url, { method: 'POST', mode: 'no-cors' }).catch(() => {}), `${chat.url}/buttons/kill-bot`);
    await tab.close();
    assert.deepEqual([await chat.ask('!pid'), await chat.texts('.note')], [pids[0], []]);

    for (const [button, note] of [['#kill-bot', 'the bot is connected again'], ['#deploy-bot', 'the deploy is done']]) {
      await chat.page.locator(button).click();
      await chat.sees(note, '.note');
      pids.push(await chat.ask('!pid'));
    }

    assert.equal(new Set(pids).size, 3);
    await chat.page.close();
    chat.dev.kill('SIGINT');
    assert.deepEqual(await once(chat.dev, 'exit'), [0, null]);
  });
}

const MAY_HANG = ['sh', '-c', 'if [ -e broken ]; then exec sleep 600; fi; exec "$@"', 'sh', ...BOTS['discord.js']];
chatTest('page: a deploy of code that never logs in fails', ['--nodes=3', '--shards=1', '--', ...MAY_HANG], async (chat) => {
  // Only a good start shows how long a login may take.
  await chat.page.locator('#deploy-bot').click();
  await chat.sees('the deploy is done', '.note');
  writeFileSync(join(chat.folder, 'broken'), '');

  await chat.page.locator('#deploy-bot').click();

  await chat.sees('has not logged in', '.note');
  assert.equal((await chat.texts('.note')).filter((note) => note.includes('the deploy is done')).length, 1);
});
