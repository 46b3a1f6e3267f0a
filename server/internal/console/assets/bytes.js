// Keys and values are arbitrary bytes. They arrive in base64, and are held as strings of one character per byte.

import { html } from './dom.js';

// One well-formed UTF-8 sequence (Unicode, table 3-7), or else any one byte.
const sequence = new RegExp([
  '[\xc2-\xdf][\x80-\xbf]',
  '(?:\xe0[\xa0-\xbf]|[\xe1-\xec\xee\xef][\x80-\xbf]|\xed[\x80-\x9f])[\x80-\xbf]',
  '(?:\xf0[\x90-\xbf]|[\xf1-\xf3][\x80-\xbf]|\xf4[\x80-\x8f])[\x80-\xbf]{2}',
  '[^]'].join('|'), 'g');

// Characters that can't be seen, or that change how others are shown.
const invisible = /[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}]/u;

const decoder = new TextDecoder('utf-8', { ignoreBOM: true });
const hex = byte => byte.charCodeAt(0).toString(16).padStart(2, '0');
const escaped = raw => raw.replace(/[^]/g, byte => `\\x${hex(byte)}`);

// runs cuts bytes into runs of text and of \xNN escapes. In one line, line breaks and outer spaces are escaped too.
function runs(raw, multiline) {
  const all = [];
  for (const { 0: part, index } of raw.matchAll(sequence)) {
    const text = part.length > 1 ? decoder.decode(Uint8Array.from(part, c => c.charCodeAt(0))) : part;
    const blank = multiline ? ' \t\n'.includes(part) : part === ' ' && index > 0 && index < raw.length - 1;
    const escape = part.length === 1 && part >= '\x80' || !blank && invisible.test(text);
    if (all.at(-1)?.escape !== escape) all.push({ escape, text: '' });
    all.at(-1).text += escape ? escaped(part) : text;
  }
  return all;
}

// show returns at most bytesMax bytes as text, with escapes marked, and isolated from the direction of its neighbours.
export function show(raw, { bytesMax = Infinity, multiline = false } = {}) {
  let end = Math.min(bytesMax, raw.length);
  for (let i = 0; i < 3 && (raw.charCodeAt(end) & 0xc0) === 0x80; i++) end--; // not within a character
  return html('bdi', { class: 'bytes', dir: 'ltr' },
    runs(raw.slice(0, end), multiline).map(r => r.escape ? html('span', { class: 'escape' }, r.text) : r.text),
    end < raw.length && html('span', { class: 'escape' }, `… ${raw.length - end} more bytes`));
}

// parse reads what a person typed: text, in which \xNN stands for a byte.
export const parse = typed => Array.from(new TextEncoder().encode(typed), b => String.fromCharCode(b)).join('')
  .replace(/\\x([0-9a-f]{2})/gi, (_, digits) => String.fromCharCode(parseInt(digits, 16)));

// unparse is the inverse of parse.
export const unparse = raw =>
  runs(raw, false).map(r => r.escape ? r.text : r.text.replace(/\\(?=x[0-9a-f]{2})/gi, '\\x5c')).join('');

export function hexDump(raw) {
  return (raw.match(/[^]{1,16}/g) ?? []).map((line, i) => [(i * 16).toString(16).padStart(4, '0'),
    Array.from(line, hex).join(' ').padEnd(47), line.replace(/[^ -~]/g, '.')].join('  ')).join('\n');
}
