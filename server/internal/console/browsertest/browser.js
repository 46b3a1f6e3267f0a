// What the test and the screenshot share.

import { execFile } from 'node:child_process';
import { chromium } from 'playwright-core';

// Playwright passes --no-sandbox unless told otherwise. Only root needs it.
export const launch = executablePath => chromium.launch({
  executablePath,
  chromiumSandbox: process.getuid() !== 0,
  args: ['--disable-gpu', '--disable-quic', '--disable-background-networking', '--disable-component-update',
    '--disable-sync', '--no-proxy-server'],
});

// command returns a function that runs ostraka against a cluster. The promise that it returns has the process as child.
export const command = (binary, nodes) => (line, stdin = '') => {
  const env = { ...process.env, OSTRAKA_TIMEOUT: '60s', OSTRAKA_ENDPOINTS: nodes.map(n => n.address).join() };
  let child;
  const done = new Promise((resolve, reject) => {
    child = execFile(binary, line.split(' '), { env }, (error, stdout) => error ? reject(error) : resolve(stdout));
  });
  child.stdin.on('error', () => {}).end(stdin);
  return Object.assign(done, { child });
};

// records returns the input of "ostraka import" for [key, value] pairs of strings or Buffers.
export const records = pairs => pairs.map(([key, value]) => JSON.stringify({
  key_base64: Buffer.from(key).toString('base64'), value_base64: Buffer.from(value).toString('base64') })).join('\n');
