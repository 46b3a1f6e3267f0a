// Takes the picture of docs/console.png: a real cluster under load, during a reshard. It takes about 80 seconds.
//
//	node screenshot.js OSTRAKA CHROMIUM BASE-PORT FILE

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { command, launch, records } from './browser.js';

const [binary, chromium, port, path] = process.argv.slice(2);
const dev = spawn(binary, ['dev', '--json', '--shards', '6', '--base-port', port], { stdio: ['ignore', 'pipe', 2] });
const loads = [];
let browser;
try {
  const { nodes } = JSON.parse((await once(createInterface(dev.stdout), 'line'))[0]);
  const ostraka = command(binary, nodes);
  const load = flags => {
    const run = ostraka(`bench --warm-up 0s --keep ${flags}`);
    run.catch(() => {}); // it is killed in the end
    loads.push(run.child);
  };
  // Hash tags put each tenant's keys into one slot, which makes some slots larger than others.
  await ostraka('import - --format jsonl', records(Array.from({ length: 30_000 },
    (_, i) => [`{tenant-${Math.floor(600 * (i / 30_000) ** 1.6)}}/order/${i}`, 'x'.repeat(300)])));
  await ostraka('cluster set bandwidth 256KiB');
  load('--duration 2m --rate 2000 --writes 0.3 --keys 20000');
  load('--duration 2m --rate 400 --writes 0.1 --keys 12');
  await sleep(6000);

  browser = await launch(chromium);
  const page = await browser.newPage({ viewport: { width: 1280, height: 800 } });
  await page.goto(`http://${nodes[0].http}/`);
  await sleep(18_000);
  load('--duration 16s --rate 1500 --writes 0.7 --keys 1000');
  await sleep(32_000);
  await ostraka('cluster reshard --shards 9 --no-wait');
  await sleep(14_000);
  await page.screenshot({ path, fullPage: true });
} finally {
  await browser?.close();
  loads.forEach(child => child.kill('SIGKILL'));
  dev.kill('SIGINT');
}
