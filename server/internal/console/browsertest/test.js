// Drives the console in Chromium. TestConsoleInChromium in cmd/ostraka/e2e starts three blank nodes and runs it:
//
//	node test.js OSTRAKA CHROMIUM NODES-AS-JSON

import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';
import { command, launch, records } from './browser.js';

const [binary, chromium, described] = process.argv.slice(2), nodes = JSON.parse(described);
const origin = `http://${nodes[0].http}`, patienceMs = 90_000;
const run = command(binary, nodes);

// ostraka repeats a command that an election has made fail. All that are used here can be repeated.
async function ostraka(line, stdin) {
  for (const deadline = Date.now() + patienceMs; ; await sleep(200)) {
    try {
      return await run(line, stdin);
    } catch (error) {
      if (error.code === 2 || Date.now() > deadline) throw error;
    }
  }
}

const browser = await launch(chromium);
const page = await browser.newPage({ viewport: { width: 1280, height: 800 }, colorScheme: 'light' });
page.setDefaultTimeout(patienceMs);

const faults = [];
page.on('pageerror', error => faults.push(error.stack));
page.on('dialog', dialog => faults.push(`dialog: ${dialog.message()}`) && dialog.dismiss());
page.on('request', r => r.url().startsWith(`${origin}/`) || faults.push(`request for ${r.url()}`));
page.on('console', m => /Content.Security.Policy|Trusted/i.test(m.text()) && faults.push(m.text()));

const see = (selector, hasText) => page.locator(selector, { hasText }).first().waitFor();
const open = title => page.locator('nav a', { hasText: new RegExp(`^${title}$`) }).click();

// retry repeats an action on the key browser, which makes each request only once, until its result appears.
async function retry(action, selector, hasText) {
  const wanted = page.locator(selector, { hasText }).first(), failed = page.locator('main .notice').first();
  await action();
  for (const deadline = Date.now() + patienceMs; ; await page.reload()) {
    await wanted.or(failed).first().waitFor();
    if (await wanted.count()) return;
    assert(Date.now() < deadline, `no ${selector} with ${hasText}`);
  }
}

async function list(prefix, hasText) {
  await page.getByRole('searchbox').fill(prefix);
  await retry(() => page.keyboard.press('Enter'), '.key-list', hasText);
}

const select = (key, selector, hasText) =>
  retry(() => page.locator('.key-list a', { hasText: key }).first().press('Enter'), selector, hasText);

// fits checks that the page needs no sideways scrolling, narrow or wide.
async function fits(name) {
  for (const width of [360, 1280]) {
    await page.setViewportSize({ width, height: 800 });
    await page.waitForFunction(() => document.documentElement.scrollWidth <= innerWidth);
    const dir = process.env.OSTRAKA_TEST_SCREENSHOTS;
    if (dir) await page.screenshot({ path: `${dir}/${name}-${width}.png`, fullPage: true });
  }
}

async function signIn(user, password) {
  await page.getByLabel('User').fill(user);
  await page.getByLabel('Password').fill(password);
  await page.keyboard.press('Enter');
}

// enter signs in, and tries again where the node was too busy to check the password.
async function enter(user, password) {
  const signedIn = page.locator('#user', { hasText: user });
  for (await see('.sign-in'); ; await page.reload()) {
    await signIn(user, password);
    await signedIn.or(page.locator('.sign-in .notice')).waitFor();
    if (await signedIn.count()) return;
  }
}

const markup = '<img src=x onerror=alert(1)><script>alert(2)</script>';
// Keys, and how the page must show them.
const oddKeys = [
  [`odd/1 ${markup}`, `odd/1 ${markup}`],
  [Buffer.from('odd/2 \xff\xc0\x80\xed\xa0\x80', 'latin1'), String.raw`odd/2 \xff\xc0\x80\xed\xa0\x80`],
  ['odd/3 \u202egnp.exe\u200b', String.raw`odd/3 \xe2\x80\xaegnp.exe\xe2\x80\x8b`],
  ['odd/4 \x1b[2J\r\n\0 ', String.raw`odd/4 \x1b[2J\x0d\x0a\x00\x20`],
  ['odd/5 café שלום `x` &amp;', 'odd/5 café שלום `x` &amp;'],
  ['odd/6'.padEnd(32768, 'w'), `${'odd/6'.padEnd(160, 'w')}… 32608 more bytes`],
];

const steps = {
  async 'a blank node says so'() {
    await page.goto(origin);
    await see('.notice', 'belongs to no cluster yet');
    await fits('blank');
  },

  async 'a new cluster appears without a reload'() {
    await ostraka(`cluster bootstrap --shards 3 --nodes ${nodes.map(n => `${n.id}=${n.address}`)}`);
    await ostraka('import - --format jsonl', records([
      ...oddKeys.map(([key], i) => [key, i ? 'v' : `${markup}\n\u202e`]), ['odd/7 large', 'x'.repeat(1 << 20)],
      ...Array.from({ length: 600 }, (_, i) => [`user/${1000 + i}`, `{"name": "user ${i}"}`.padEnd(20_000)])]));
    await see('#health', 'Healthy');
    await see('.total', '3 of 3');
    await see('.total', /^Keys607/);
  },

  async 'load shows in the plots, the slots and the hot keys'() {
    let loading = true;
    const load = (async () => {
      while (loading) await ostraka('bench --rate 100 --writes 0.3 --keys 2 --clients 2 --duration 4s --keep');
    })();
    try {
      await see('.legend', /Reads [1-9].*Writes [1-9]/);
      await see('.legend', /Read p99 \d.*Write p99 \d/);
      await see('.strip-labels', /max [^0]\S*\/s/);
      await page.getByRole('slider').press('End');
      await see('.readout', 'Slots 16320–16383 · shard 3');
      await page.locator('.plot').first().press('ArrowLeft');
      await see('.legend time');
      await fits('overview');
      await open('Shards');
      await see('td', 'leader');
      await fits('shards');
      await open('Hot keys');
      await see('[aria-label="Hottest keys"] a.key');
      await see('[aria-label="Largest keys"] a.key', 'odd/7 large');
      await fits('hotkeys');
    } finally {
      loading = false;
      await load;
    }
  },

  async 'keys and values stay text'() {
    await open('Keys');
    await list('odd/', /^odd\/1.*large$/);
    assert.deepEqual(await page.locator('.key-list a').allTextContents(), [...oddKeys.map(k => k[1]), 'odd/7 large']);
    await select('odd/1', '.value', 'alert');
    assert.equal(await page.locator('.value').textContent(), `${markup}\n\\xe2\\x80\\xae`);
    assert.equal(await page.locator('main img, main script').count(), 0);
    await fits('keys');
    await page.getByRole('button', { name: 'Hex' }).click();
    await see('.value', '0000 3c 69 6d 67');
    await page.getByRole('button', { name: 'Text' }).click();
    await select('odd/6', '.full-key', /^odd\/6w{32763}$/);
    await fits('long-key');
    await select('odd/7', '.note', 'the first 65,536 bytes');
    await list(String.raw`odd/2 \xff`, /^odd\/2[^/]*$/);
  },

  async 'the keys come in pages'() {
    await list('user/', /^user\/1000/);
    const last = Number((await page.locator('.key-list a').last().textContent()).slice('user/'.length));
    await retry(() => page.getByText('Next page').click(), '.key-list li:first-child', `user/${last + 1}`);
  },

  async 'a job shows its progress, and its end'() {
    await ostraka('cluster set bandwidth 64KiB'); // the move then takes minutes
    await ostraka('cluster move --slots 0-10000 --to-shard 3 --no-wait');
    await open('Jobs');
    await see('[aria-label=Running] li:has([role=progressbar])', /move slots 0-10000.* of [\d,]+ slots/);
    await fits('jobs');
    await ostraka('cluster set bandwidth 100MiB');
    await see('[aria-label=Finished] li', /move slots 0-10000.*done/);
  },

  async 'the theme follows the system, and then the button'() {
    const isDark = dark => page.waitForFunction(dark =>
      dark === parseInt(getComputedStyle(document.body).backgroundColor.slice('rgb('.length)) < 128, dark);
    await isDark(false);
    await page.emulateMedia({ colorScheme: 'dark' });
    await isDark(true);
    await page.getByRole('button', { name: 'Light theme' }).press('Enter');
    await isDark(false);
    await page.getByRole('button', { name: 'Dark theme' }).press('Enter');
  },

  async 'users sign in, and see what their roles allow'() {
    await ostraka('role add reader --read user/');
    await ostraka('user add ann --role reader --password-stdin', 'äöü correct horse');
    await ostraka('user passwd root --password-stdin', 'battery staple root');
    Object.assign(process.env, { OSTRAKA_USER: 'root', OSTRAKA_PASSWORD: 'battery staple root' });
    await ostraka('auth enable');
    await signIn('ann', 'wrong');
    await see('.sign-in .notice');
    await fits('sign-in');
    await page.reload();
    await enter('ann', 'äöü correct horse');
    await see('main', 'needs the monitor right');
    await retry(() => open('Keys'), '.key-list a', 'user/1000');
    await page.getByRole('searchbox').fill('odd/');
    await page.keyboard.press('Enter');
    await see('.notice', 'may not read');
    await ostraka('user passwd ann --password-stdin', 'another long password');
    await enter('root', 'battery staple root');
    await page.getByRole('button', { name: 'Sign out' }).click();
    await enter('root', 'battery staple root');
  },

  async 'failures are said plainly'() {
    await open('Overview');
    process.kill(nodes[2].pid, 'SIGKILL');
    await see('.notice', 'Node n3: down or unreachable');
    await see('#health', 'Degraded');
    await fits('node-down');
    process.kill(nodes[1].pid, 'SIGKILL');
    await see('.notice.critical', 'Quorum is lost');
    await see('#health', 'Unavailable');
    process.kill(nodes[0].pid, 'SIGKILL');
    await see('#outdated', /This page shows data from .* does not answer/);
    await see('#freshness', 'old');
    await fits('outdated');
  },
};

try {
  for (const [name, step] of Object.entries(steps)) {
    console.log(`${(performance.now() / 1000).toFixed(1)} s: ${name}`);
    await step();
    assert.deepEqual(faults, []);
  }
} catch (error) {
  console.log(faults, await page.locator('body').innerText());
  throw error;
} finally {
  await browser.close();
}
