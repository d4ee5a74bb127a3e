// The page in a browser, against a node that is not one: see `mock.mjs`.

import assert from 'node:assert/strict';
import { after, afterEach, before, beforeEach, test } from 'node:test';

import { launch, skip } from './browser.mjs';
import { Mock } from './mock.mjs';

// Only a failing test waits this long. The first page of a cold browser on a busy machine can take ten seconds.
const WITHIN = 60_000;

let browser;
let mock;
let page;
let complaints;

before(async () => {
  if (skip) return;
  browser = await launch();
});
after(() => browser?.close());

beforeEach(() => {
  [mock, page, complaints] = [null, null, []];
});
afterEach(async () => {
  await page?.close();
  mock?.close();
});

async function open(cluster = {}, { width = 1_280, height = 900, dark = false, before = () => {} } = {}) {
  mock = new Mock({ tickMs: 200, ...cluster });
  before(mock);
  const url = await mock.listen();
  page = await browser.newPage();
  page.setDefaultTimeout(WITHIN);
  page.on('console', (message) => ['error', 'warn'].includes(message.type()) && complaints.push(message.text()));
  page.on('pageerror', (error) => complaints.push(error.message));
  page.on('request', (request) => request.url().startsWith(url) || complaints.push(`asked for ${request.url()}`));
  await page.setViewport({ width, height });
  await page.emulateMediaFeatures([{ name: 'prefers-color-scheme', value: dark ? 'dark' : 'light' }]);
  await page.evaluateOnNewDocument(() => {
    document.addEventListener('securitypolicyviolation', (event) => console.error(`CSP: ${event.violatedDirective}`));
  });
  await page.goto(url);
  await page.waitForFunction(() => document.body.dataset.link === 'live');
}

const textOf = (selector) => page.$eval(selector, (node) => node.textContent);
const settled = (selector, part) => page.waitForFunction(
  (it, wanted) => document.querySelector(it)?.textContent.includes(wanted), {}, selector, part);
async function until(holds) {
  for (const end = Date.now() + WITHIN; !holds();) {
    assert.ok(Date.now() < end, `not within ${WITHIN} ms: ${holds}`);
    await new Promise((done) => setTimeout(done, 20));
  }
}

const focused = () => page.evaluate(() => document.activeElement.dataset.shard ?? null);

test('a healthy cluster is shown without a complaint', { skip }, async () => {
  await open();
  await settled('#verdict-title', 'Healthy');

  assert.equal(await textOf('#reasons'), 'All 144 shards are connected on 3 nodes; apolo-0 leads.');
  assert.equal((await page.$$('.cell')).length, 144);
  assert.deepEqual(await page.$$eval('.group', (groups) => groups.map((it) => it.querySelectorAll('.cell').length)), [48, 48, 48]);
  assert.equal((await page.$$('#nodes tbody tr')).length, 3);
  await page.waitForFunction(() => /^[\d,.K]+$/.test(document.getElementById('rate').textContent));
  assert.match(await page.title(), /144\/144 healthy/);
  assert.deepEqual(complaints, []);
});

test('a failover is followed from the loss to its end', { skip }, async () => {
  await open();
  await settled('#verdict-title', 'Healthy');

  mock.kill(1);
  await settled('#verdict-title', 'Degraded');
  await settled('#reasons', 'apolo-1 is lost.');
  await settled('#legend', '48 resuming');
  mock.takeOver(1);
  await settled('#legend', '144 ready');

  assert.deepEqual(await page.$$eval('.group', (groups) => groups.map((it) => it.querySelectorAll('.cell').length)), [72, 0, 72]);
  await settled('#events .failover', 'failover');
  assert.match(await textOf('#events .took.failover'), /1\.83\ss/);
  assert.match(await textOf('#failover'), /1\.83\ss/);
  await settled('#said', 'Degraded. apolo-1 is lost');
  assert.deepEqual(complaints, []);
});

test('silence is shown, and so is its end', { skip }, async () => {
  await open();
  mock.cut();
  // A stream that ends and begins again is no news.
  await until(() => mock.asked.filter((path) => path === '/api/v1/status/stream').length === 2);
  assert.equal(await page.$eval('body', (body) => body.dataset.link), 'live');
  assert.equal((await page.$$('.cell')).length, 144);

  mock.frozen = true;
  // The clock of the page goes on by itself; ten seconds of it are not waited for.
  await page.evaluate(() => {
    const real = Date.now;
    window.ahead = 6_000;
    Date.now = () => real() + window.ahead;
  });
  await settled('#link-text', 'Reconnecting');
  await page.evaluate(() => { window.ahead = 600_000; });
  await settled('#link-text', 'Stale since');
  assert.match(await textOf('#verdict-title'), /^Unknown; was healthy$/);
  assert.match(await textOf('#old'), /^The node has not answered for 1\d\smin\. The data below is from .+, and may be out of date\.$/);
  assert.match(await page.title(), /stale/);

  mock.frozen = false;
  await settled('#link-text', 'Live');
  await settled('#verdict-title', 'Healthy');
});

for (const [nodes, wayOn] of [[3, 'Open it on another one: apolo-2, apolo-1 (was lost).'], [1, 'It is the only node.']]) {
  test(`the page of a dead node names the way on, in a cluster of ${nodes}`, { skip }, async () => {
    await open({ nodes }, { before: (node) => nodes > 1 && node.kill(1) });
    assert.equal(await page.$eval('#way-on', (line) => line.checkVisibility()), false);
    // The node starts once more, and dies before it knows its cluster.
    Object.assign(mock, { nodes: [], shards: [] }).view.waiting = 'looking for its cluster';
    await settled('#verdict-title', 'Waiting');

    mock.close();
    await page.evaluate(() => {
      const real = Date.now;
      const started = performance.now();
      Date.now = () => real() + 100 * (performance.now() - started);
    });

    await settled('#way-on', wayOn);
    assert.ok(await page.$eval('#way-on', (line) => line.checkVisibility()));
    assert.equal(await textOf('#service'), 'It is not known whether the bot answers.');
  });
}

test('a node that refuses the streams is asked again', { skip }, async () => {
  await open();
  mock.refuses = true;
  mock.cut();
  const refused = () => mock.asked.filter((path) => path === '/api/v1/status/stream').length;
  await until(() => refused() >= 3);
  mock.refuses = false;

  await until(() => [...mock.streams.values()].sort().join() === 'events,status');
});

test('keys lead through the map', { skip }, async () => {
  await open();
  await page.waitForSelector('.cell[tabindex="0"]');
  assert.equal((await page.$$('.cell[tabindex="0"]')).length, 1);
  await page.focus('.cell[tabindex="0"]');
  const path = [];
  for (const key of ['ArrowRight', 'ArrowLeft', 'ArrowDown', 'ArrowUp', 'End', 'ArrowRight', 'PageDown', 'Home', 'PageUp', 'PageUp']) {
    await page.keyboard.press(key);
    path.push(await focused());
  }

  const below = path[2];
  assert.ok(Number(below) > 3 && Number(below) % 3 === 0, `below 0 is ${below}`);
  assert.deepEqual(path, ['3', '0', below, '0', '141', '1', '2', '2', '1', '0']);
  assert.equal((await page.$$('.cell[tabindex="0"]')).length, 1);

  await page.keyboard.press('Enter');
  assert.equal(await page.$eval('.cell[aria-current]', (cell) => cell.dataset.shard), '0');
  assert.equal(await textOf('#details h3'), 'Shard 0');
  const outline = await page.$eval('.cell:focus', (cell) => getComputedStyle(cell).outlineStyle);
  assert.equal(outline, 'solid');
  mock.kill(0);
  mock.takeOver(0);
  await page.waitForFunction(() => document.querySelector('#details dl').textContent.includes('Ownerapolo-1'));
  assert.equal(await focused(), '0', 'a shard that moves keeps the focus');
  await page.keyboard.press('Escape');
  assert.equal(await page.$('.cell[aria-current]'), null);

  await page.type('#find-id', '77\n');
  assert.equal(await focused(), '77');
});

test('hostile names are text', { skip }, async () => {
  const evil = '<img src=x onerror="window.owned=1"><script>window.owned=1</script>\u202e{{7*7}}';
  await open({ names: (n) => `${evil}${n}` }, { before: (node) => {
    node.view.consumers.groups[0].name = evil;
    node.cause('critical', evil, { step: `\`${evil}\`` });
    node.cause('healthy', evil);
    node.set(1, { note: evil, lastDisconnect: evil, epoch: evil });
    node.happen('nodeJoined', { node: evil, text: evil, shards: [1] });
  } });
  await page.waitForSelector('.cell[data-shard="1"]');
  await page.click('.cell[data-shard="1"]');
  await settled('#events', evil);

  for (const place of ['#reasons', '#notes', '#nodes', '#consumers', '#map', '#details dl', '#details .past', '#events']) {
    assert.ok((await textOf(place)).includes(evil), place);
  }
  assert.equal(await page.evaluate(() => window.owned), undefined);
  assert.equal((await page.$$('main img, main script')).length, 0);
  assert.deepEqual(complaints, []);
});

test('ids that begin anew begin another list, and a lower total drops shards', { skip }, async () => {
  await open({}, { before: (node) => {
    for (let n = 0; n < 5; n += 1) node.happen('leaderChanged', { text: `leader ${n}` });
  } });
  await settled('#events', 'leader 4');
  mock.events = [];
  mock.happen('nodeJoined', { text: 'another process' });
  await page.waitForFunction(() => document.querySelectorAll('#events li').length === 1);
  assert.match(await textOf('#events'), /another process/);

  mock.shards.length = 30;
  await page.waitForFunction(() => document.querySelectorAll('.cell').length === 30);
  assert.match(await textOf('#legend'), /^30 ready/);
});

test('nothing moves for whom motion is too much', { skip }, async () => {
  await open();
  const animation = async (wanted) => {
    await page.emulateMediaFeatures([{ name: 'prefers-reduced-motion', value: wanted }]);
    return page.$eval('.moved', (cell) => getComputedStyle(cell).animationName);
  };
  mock.kill(1);
  mock.takeOver(1);
  await page.waitForSelector('.moved');

  assert.equal(await animation('no-preference'), 'arrive');
  assert.equal(await animation('reduce'), 'none');
});

test('empty states teach', { skip }, async () => {
  await open({ nodes: 0, shards: 0 }, { before: (node) => {
    Object.assign(node.view, { waiting: 'sees 1 of 3 nodes', leader: null, identifies: null, consumers: undefined });
  } });

  await settled('#verdict-title', 'Waiting');
  await settled('#nodes-empty', '--expect');
  await settled('#map-empty', 'member of a cluster');
  await settled('#time-empty', 'No events since');
  mock.view.waiting = null;
  await settled('#map-empty', 'there is no leader');
});

test('a phone shows it all without scrolling sideways', { skip }, async () => {
  await open({ names: (n) => `node-with-a-rather-long-name-in-some-region-${n}.apolo.example` }, { width: 360, height: 740 });
  mock.kill(2);
  await settled('#verdict-title', 'Degraded');
  const sideways = () => page.evaluate(() => document.documentElement.scrollWidth - document.documentElement.clientWidth);

  assert.equal(await sideways(), 0);
  await page.click('.cell[data-shard="31"]');
  await settled('#details h3', 'Shard 31');
  assert.equal(await sideways(), 0);
  const covered = await page.$eval('.cell[data-shard="31"]', (cell) =>
    cell.getBoundingClientRect().bottom > document.getElementById('details').getBoundingClientRect().top);
  assert.equal(covered, false, 'the details leave the shard in sight');
});

for (const dark of [false, true]) {
  test(`text has contrast in ${dark ? 'the dark' : 'the light'}`, { skip }, async () => {
    await open({}, { dark, before: (node) => {
      node.happen('halted', { text: 'halted' });
      node.happen('handoff', { text: 'handed off', tookMs: 12 });
      node.nodes[2].drains = true;
      node.cause('critical', 'the bot crashes', { kind: 'botCrashes', step: 'Run `apolo deploy`.' });
      node.cause('healthy', 'a note');
      node.work();
      for (const [shard, fields] of [[1, { phase: 'parked' }], [2, { phase: 'behind' }], [3, { phase: 'resuming' }], [4, { phase: 'identifying', status: 'spawning' }]]) node.set(shard, fields);
    } });
    mock.kill(1);
    await settled('#verdict-title', 'Critical');
    await page.click('.cell[data-shard="3"]');

    const poor = await page.evaluate(poorContrast);
    assert.deepEqual(poor, []);
    const marks = await page.$$eval('#legend .mark', (all) => all.map((mark) => {
      const { backgroundImage, backgroundColor, borderRadius, borderStyle } = getComputedStyle(mark);
      return [backgroundImage.replace(/rgb\([^)]*\)/g, ''), backgroundImage === 'none' && backgroundColor, borderRadius, borderStyle].join();
    }));
    assert.equal(new Set(marks).size, marks.length, 'each state has a shape of its own');
  });
}

test('jobs are shown, and can be changed with the API token', { skip }, async () => {
  await open({}, { before: (node) => node.work() });
  const enter = async (token) => {
    await page.$eval('#api-token', (field) => { field.value = ''; });
    await page.type('#api-token', token);
    await page.click('#unlock button');
  };

  await settled('#queues', '1,204');
  await settled('#queues', 'no workers');
  assert.equal((await page.$$('.jobs td button')).length, 0);
  await enter('wrong');
  await settled('#jobs-said', 'the token is wrong');
  await enter('right');
  await settled('#failed-jobs', '<b>no such user</b>');
  await page.click('[aria-label="Pause mail"]');
  await page.waitForSelector('[aria-label="Resume mail"]');
  await page.click('[aria-label="Retry job 1712"]');
  await page.waitForFunction(() => document.getElementById('failed').hidden);

  const changes = mock.changes.filter((it) => !it.list);
  assert.deepEqual(changes, [{ pause: { queue: 'mail' } }, { retry: { jobs: [1_712] } }]);
});

test('a bot shard without a process is shown, and the cluster is not healthy', { skip }, async () => {
  await open({}, { before: (node) => node.serveBot(4_096) });
  await settled('#verdict-title', 'Healthy');
  await settled('#bot-shards tbody tr', '10.42.0.17discord.jsapolo-0');
  await settled('#waiters', 'spare: takes over');

  mock.endProcess(1);

  await settled('#verdict-title', 'Degraded');
  assert.equal(await textOf('#reasons'), 'No process is connected for bot shard 1.');
  assert.match(await textOf('#bot-shards tbody tr:nth-child(2)'), /^1missing.*2,310.*12$/);
  assert.match(await textOf('#gateway-sum'), /The table has 64 of them/);
  assert.deepEqual(complaints, []);
});

test('the first tile has the commands, and a bot without any process is critical', { skip }, async () => {
  await open({}, { before: (node) => Object.assign(node.view, { botName: '<b>Ada</b>' }) });
  await settled('.tile', 'unknown');
  assert.equal(await textOf('#bot'), '<b>Ada</b>');

  const text = 'the bot has no process at all';
  mock.view.commands = { received: 3_000, inTime: 2_999, fallen: false, apolo: { medianMs: 2, p95Ms: 40 }, bot: null };
  await settled('#commands', '99.9 %');
  mock.cause('critical', text);
  mock.happen('botMissing', { text });

  await settled('#verdict-title', 'Critical');
  await settled('#events', text);
  assert.doesNotMatch(await textOf('#commands'), /%/);
  assert.match(await textOf('[data-part="apolo"]'), /2\sms40\sms/);
  assert.deepEqual([await textOf('#reasons'), await textOf('#notes')], ['The bot has no process at all.', '']);
  assert.deepEqual(complaints, []);
});

test('a tile shows the commands that wait for the bot', { skip }, async () => {
  const held = { waiting: 1_024, answered: 7, unanswered: 0, expired: 2, refused: 1, failed: 0 };
  const gateway = { url: null, total: null, connected: 0, bypassedBy: [], backlog: {}, botShards: [], waiting: [], waitingCount: 0, held };

  await open({}, { before: (node) => Object.assign(node.view, { gateway }) });

  await settled('#held-under', '7 answered, 2 expired, 1 refused');
  assert.equal(await textOf('#held'), '1,024');
  assert.deepEqual(complaints, []);
});

test('the page begins with the bot, and leaves out features that are not in use', { skip }, async () => {
  const usage = { uptimeMs: 90_000, memoryBytes: 300 << 20, processorMs: 8_000, processorPercent: 12, commit: '5f'.repeat(20) };
  const rows = [{ botShard: null, node: 'node-2', status: 'ready', restarts: 1, lastEnd: 'it hung', release: 'v42', usage }];
  const copies = { wanted: 1, ready: 1, hosts: ['node-2'], rows, lastAwayMs: 11_000, backForMs: 80_000 };
  const gateway = { url: null, total: null, connected: 0, bypassedBy: [], backlog: {}, botShards: [], waiting: [], waitingCount: 0, copies };

  await open({}, { before: (node) => Object.assign(node.view, { gateway, kept: { bytes: 0, limit: 1 }, consumers: { groups: [] } }) });

  await settled('#away', '11');
  assert.match(await textOf('.verdict + section tbody'), /node-2.*ready.*v42, commit 5f5f5f5.*300.*12 %.*it hung/);
  assert.deepEqual(await page.$$eval('#kept, #consumers, #failover', (all) => all.map((it) => it.checkVisibility())), [false, false, false]);
  assert.deepEqual(complaints, []);
});

// A bot that the nodes run, with one copy on apolo-1.
function runBot(node) {
  node.serveBot(1);
  const rows = [{ botShard: null, node: 'apolo-1', status: 'ready', restarts: 6, botRestarts: 13, lastEnd: 'exit status: 1' }];
  node.view.gateway.copies = { wanted: 1, ready: 1, hosts: ['apolo-1'], rows };
}

test('a node that has restarted does not claim that the bot was never away', { skip }, async () => {
  await open({}, { before: (node) => {
    runBot(node);
    node.nodes[0].boot = 1;
  } });
  await settled('#away', 'not yet');

  mock.nodes[0].boot = 2;
  await settled('#away', 'unknown');
  assert.match(await textOf('#away-under'), /^this node was down itself until .+ ago$/);
  Object.assign(mock.view.gateway.copies, { lastAwayMs: 11_000, backForMs: 80_000 });
  await settled('#away', '11');
});

test('a crash shows its step, and its error only with the API token', { skip }, async () => {
  await open({}, { before: runBot });
  await settled('#away', 'unknown');
  assert.equal(await page.$eval('#error-unlock', (it) => it.hidden), true);

  mock.view.gateway.copies.ready = 0;
  mock.cause('critical', 'the bot crashes at each start', { kind: 'botCrashes', step: 'Run `apolo deploy`.' });

  await settled('#reasons code', 'apolo deploy');
  assert.equal(await textOf('#reasons'), 'The bot crashes at each start. Run apolo deploy.');
  assert.deepEqual([await textOf('#away'), await textOf('#copies [data-label="Restarts"]')], ['now', '13']);
  await page.type('#error-token', 'wrong\n');
  await settled('#error-said', 'The token is wrong');
  await page.type('#error-token', 'right\n');
  await settled('#reasons samp', 'Error: <b>no module</b>');
  assert.deepEqual(complaints, []);
});

test('after a failover, the history and the tile show how long the bot was away', { skip }, async () => {
  await open({}, { before: (node) => node.serveBot(1) });
  mock.happen('botConnected', { atMs: Date.now() - 60_000, tookMs: 9_000 });
  mock.kill(1);
  mock.takeOver(1);
  await settled('#failover', '1.83');

  mock.happen('botConnected', { atMs: Date.now() + 21_000, tookMs: 23_000, text: 'the bot gets all its events again' });

  await settled('#failover', '23');
  assert.match(await textOf('#failover-under'), /until the bot got its events; the shards took 1\.83\ss$/);
  assert.match(await textOf('#events .took'), /^23\ss$/);
  const widest = (kind) => page.$$eval(`#lanes rect.${kind}:not(.line)`, (all) => Math.max(...all.map((rect) => rect.width.baseVal.value)));
  assert.ok(await widest('away') > 10 * await widest('failover'));
  assert.match(await page.$eval('#lanes', (lanes) => lanes.ariaLabel), /the bot was away for up to 23\ss/);
  assert.deepEqual(complaints, []);
});

test('a banner that is not degraded says whether the bot answers too', { skip }, async () => {
  await open({}, { before: (node) => node.serveBot(1) });
  await settled('#service', 'not known whether it answers: no answer to a command has passed through apolo yet.');

  for (const [received, inTime, line] of [[9, 9, 'The bot answers: 100 %'], [0, 0, 'no command has come'], [9, 0, 'has answered 0 of 9 commands']]) {
    mock.view.commands = { received, inTime, fallen: false };
    await settled('#service', line);
  }
  assert.equal(await textOf('#verdict-title'), 'Healthy');
  assert.ok(await page.$eval('#service', (line) => line.checkVisibility()));
  mock.view.commands.inTime = 9;
  mock.cause('critical', 'identifies are halted');
  await settled('#service', 'It is not known whether the bot answers.');
  mock.endProcess(0);
  await settled('#service', 'The bot does not answer.');

  assert.deepEqual(complaints, []);
});

test('a degraded banner says whether the bot answers', { skip }, async () => {
  await open({}, { before: (node) => node.serveBot(2) });
  await settled('#verdict-title', 'Healthy');

  mock.kill(2);
  await settled('#service', 'The bot does not answer in some guilds.');
  mock.takeOver(2);
  await settled('#service', 'The bot gets its events. It is not known');
  mock.view.commands = { received: 40, inTime: 40, fallen: false };
  await settled('#service', 'The bot answers: 100 %');
  mock.view.troubles = [{ kind: 'commands' }];
  await settled('#service', 'has missed commands');
  mock.view.commands = { received: 20, inTime: 0, fallen: true };
  await settled('#service', 'has answered none of its last commands');
  mock.nodes[1].version = undefined;
  await settled('#service', 'It is not known whether the bot answers');
  mock.endProcess(1);
  await settled('#service', '1 of 2 bot shards');
  mock.view.gateway.botShards[0].status = 'loading';
  await settled('#service', 'The bot does not answer.');

  assert.equal(await textOf('#verdict-title'), 'Degraded');
  assert.deepEqual(complaints, []);
});

test('only the copy that the node calls silent is shown so', { skip }, async () => {
  await open({}, { before: (node) => {
    node.serveBot(2);
    const rows = [0, 1].map((botShard) => ({ botShard, node: 'apolo-1', status: 'ready', restarts: 0, silent: botShard === 1 }));
    node.view.gateway.copies = { wanted: 2, ready: 2, hosts: ['apolo-1'], rows };
    node.view.troubles = [{ kind: 'botSilent', node: 'apolo-1' }];
    node.cause('degraded', 'a process of the bot at apolo-1 has answered nothing for 4 s');
  } });

  await settled('#service', '1 of 2 bot shards');

  assert.deepEqual(await page.$$eval('#copies .badge', (all) => all.map((badge) => badge.textContent)), ['ready', 'silent']);
});

test('each bot shard has its events a second and its answered share, which is marked after a fall', { skip }, async () => {
  await open({}, { before: (node) => {
    node.serveBot(3);
    node.view.gateway.botShards[0].figures = { eventsPerMinute: 6_000, commands: 200, inTime: 199, fallen: false };
    node.view.gateway.botShards[1].figures = { eventsPerMinute: 90, commands: 6, inTime: 0, fallen: true };
  } });
  const column = (selector) => page.$$eval(`#bot-shards ${selector}`, (all) => all.map((cell) => cell.textContent));

  await settled('#bot-shards', '99.5 %');

  assert.deepEqual(await column('[data-label="Events/s"]'), ['100', '1.5', '–']);
  assert.deepEqual(await column('[data-label="Answered"]'), ['99.5 %', '0 %', '–']);
  assert.deepEqual(await column('.bad'), ['0 %']);
});

test('nothing is green of which the node has no news', { skip }, async () => {
  await open({ shards: 6 }, { before: runBot });
  mock.nodes[0].boot = 1;
  const green = () => page.$$eval('.cell[data-state="ready"], .gateway .badge.up', (all) => all.length);
  await settled('#legend', '6 ready');
  assert.equal(await green(), 8);

  mock.nodes[1].version = undefined;
  await settled('#notes', '2 shards may be down');
  assert.equal(await green(), 5);
  mock.view.lease = false;
  await settled('#legend', '6 unknown');

  assert.equal(await green(), 0);
  for (const figure of ['#ready-shards', '#rate', '#away']) assert.equal(await textOf(figure), 'unknown');
});

test('no column is cut off at 400 pixels', { skip }, async () => {
  await open({}, { width: 400, before: (node) => {
    runBot(node);
    node.nodes.forEach((it) => Object.assign(it, { commit: '12ab34c9' }));
  } });
  await settled('#nodes', '12ab34c9');

  const cut = await page.$$eval('.scroll, td', (all) => all.filter((it) => it.scrollWidth > it.clientWidth).map((it) => it.textContent));
  assert.deepEqual(cut, []);
});

test('REST requests are shown by route, and marked near the ban', { skip }, async () => {
  const route = { route: 'PUT /guilds/:id/bans/:id', statuses: [{ status: 204, count: 20 }, { status: 403, count: 4_000 }],
    refused: 3, recentlyRefused: 0, recentlyInvalid: 4_000, permits: 4_020, waitUsSum: 8_040_000, waitUsMax: 90_000 };
  const rest = { setting: 'auto', limit: 1_200, waiting: 0, invalid: 4_000, alone: [], banned: [], routes: [route] };
  await open({}, { before: (node) => Object.assign(node.view, { rest }) });
  await settled('#verdict-title', 'Healthy');
  await settled('#rest-under', '1,200 requests a second, learned');
  assert.match(await textOf('#routes tbody tr'), /bans\/:id4,023204:\s20 · 403:\s4,00034,0002\sms90\sms$/);

  rest.invalid = 5_000;

  await page.waitForSelector('#rest-invalid.bad');
  assert.deepEqual(complaints, []);
});

test('a resharding is shown with both sets, until the last old session is closed', { skip }, async () => {
  const resharding = { set: 0, total: 144, intents: 513, delivering: 144, side: null };
  const isHidden = (id) => page.$eval(id, (node) => !node.checkVisibility());
  const sets = () => page.$$eval('#sets tbody tr', (rows) => rows.map((row) => [...row.cells].map((cell) => cell.textContent).join(' ')));
  await open({}, { before: (node) => Object.assign(node.view, { resharding }) });
  await settled('#verdict-title', 'Healthy');
  assert.equal(await isHidden('#reshard'), true);

  // Of many shards, a node lists only some.
  const shards = Array.from({ length: 64 }, (_, n) => ({ shard: 100 + n, node: 'apolo-0', status: 'spawning', guilds: 0 }));
  resharding.side = { set: 1, total: 192, intents: 513, stage: 'connecting', connected: 100, paired: 0, problem: null, calls: 0, shards };
  mock.happen('resharded', { text: '192 new shards connect beside the 144 that deliver events' });
  await settled('#reshard-progress', 'shards 100, 101, 102, 103, 104, 105, 106, 107 and 84 more.');
  await settled('#events', '192 new shards connect');
  assert.deepEqual(await sets(), ['Old yes 144 144 513', 'New no 192 100 513']);
  assert.deepEqual([await isHidden('#reshard'), await isHidden('#reshard-problem')], [false, true]);

  Object.assign(resharding.side, { stage: 'comparing', connected: 192, paired: 4_200, problem: '<b>an event has no pair</b>' });
  await settled('#reshard-stage', 'compared');
  assert.equal(await textOf('#reshard-progress'), '4,200 events paired.');
  assert.equal(await textOf('#reshard-problem'), 'Last problem: <b>an event has no pair</b>');
  assert.equal(await isHidden('#reshard-problem'), false);

  Object.assign(resharding, { set: 1, total: 192, delivering: 192 });
  Object.assign(resharding.side, { set: 0, total: 144, stage: 'calls', connected: 2, problem: null, calls: 3 });
  await settled('#reshard-progress', '3 voice calls');
  assert.deepEqual(await sets(), ['Old no 144 2 513', 'New yes 192 192 513']);

  resharding.side = null;
  await page.waitForSelector('#reshard', { hidden: true });
  assert.deepEqual(complaints, []);
});

test('nodes are sorted by name', { skip }, async () => {
  await open({ names: (n) => ['apolo-10', 'apolo-2', 'apolo-1'][n] });
  await settled('#verdict-title', 'Healthy');

  const sorted = ['apolo-1', 'apolo-2', 'apolo-10'];
  assert.deepEqual(await page.$$eval('#nodes .name', (all) => all.map((it) => it.textContent)), sorted);
  assert.deepEqual(await page.$$eval('.group', (all) => all.map((it) => it.getAttribute('aria-label'))), sorted);
});

test('without queues, nothing is said of jobs', { skip }, async () => {
  await open();
  await settled('#verdict-title', 'Healthy');

  assert.equal(await page.$eval('#jobs', (section) => section.hidden), true);
});

test('two thousand shards on sixteen nodes', { skip }, async () => {
  await open({ nodes: 16, shards: 2_048, tickMs: 1_000 });
  await page.waitForFunction(() => document.querySelectorAll('.cell').length === 2_048);

  mock.kill(5);
  mock.takeOver(5);
  await settled('#reasons', 'apolo-5 is lost.');
  assert.deepEqual(complaints, []);
});

test('the rate of shards whose rows come in turns is that of their own rows', { skip }, async () => {
  await open();
  const rates = await page.evaluate(async () => {
    const { Shards } = await import('/dashboard/shards.js');
    const shards = new Shards();
    const total = 16_384;
    // 100 events a second each; a message a second has an eighth of all rows.
    for (let second = 0; second < 40; second += 1) {
      const first = (second % 8) * 2_048;
      const rows = Array.from({ length: 2_048 }, (_, nth) => (
        { shard: first + nth, status: 'ready', phase: 'connected', node: 'apolo-0', session: 1, sequence: 1 + second * 100 }));
      shards.take({ total, rows }, second * 1_000);
    }
    return { all: shards.rateOfAll(), one: shards.rate(0), last: shards.rate(total - 1) };
  });
  assert.deepEqual(rates, { all: 1_638_400, one: 100, last: 100 });
});

// Runs in the page: texts whose contrast to what is behind them is below AA.
function poorContrast() {
  const canvas = document.createElement('canvas').getContext('2d', { willReadFrequently: true });
  const rgba = (colour) => {
    canvas.clearRect(0, 0, 1, 1);
    canvas.fillStyle = colour;
    canvas.fillRect(0, 0, 1, 1);
    return [...canvas.getImageData(0, 0, 1, 1).data];
  };
  const light = ([r, g, b]) => {
    const [x, y, z] = [r, g, b].map((it) => (it / 255 <= 0.03928 ? it / 255 / 12.92 : ((it / 255 + 0.055) / 1.055) ** 2.4));
    return 0.2126 * x + 0.7152 * y + 0.0722 * z;
  };
  const behind = (node) => {
    for (let at = node; at; at = at.parentElement) {
      const colour = rgba(getComputedStyle(at).backgroundColor);
      if (colour[3] > 250) return colour;
    }
    return [255, 255, 255];
  };
  const poor = new Set();
  const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
  while (texts.nextNode()) {
    const node = texts.currentNode.parentElement;
    if (!texts.currentNode.data.trim() || !node.checkVisibility() || node.closest('script, noscript, .aside, .skip')) continue;
    const style = getComputedStyle(node);
    const [a, b] = [light(rgba(style.color)), light(behind(node))].sort((x, y) => y - x);
    const ratio = (a + 0.05) / (b + 0.05);
    const large = parseFloat(style.fontSize) >= 24;
    if (ratio < (large ? 3 : 4.5)) poor.add(`${node.tagName}.${node.className} ${texts.currentNode.data.trim().slice(0, 20)}: ${ratio.toFixed(2)}`);
  }
  return [...poor];
}
