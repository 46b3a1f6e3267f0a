// The pages that show keys: the hottest and largest ones, and the browser.

import { call } from './api.js';
import { hexDump, parse, show, unparse } from './bytes.js';
import { card, choice, empty, html, patch, table, withCode } from './dom.js';
import { bytes, compact, counted, duration, integer } from './format.js';
import { incomplete } from './overview.js';

// The browser's state is in the address, in base64: prefix, the first key of the page, and the open key.
const address = state => `#keys?${new URLSearchParams(Object.entries(state).filter(([, value]) => value))}`;

const keyLink = (key, state = {}) => html('a',
  { class: 'key', href: address({ ...state, key }), 'aria-current': state.key === key && 'true' },
  show(atob(key), { bytesMax: 160 }));

const failure = error => html('div', { class: 'notice warning', role: 'alert' }, withCode(error.message));

// The browser shows only database 0.
const hotKey = k => k.key && !k.database ? keyLink(k.key) :
  html('span', { class: 'key' }, show(atob(k.key ?? ''), { bytesMax: 160 }), ` (database ${k.database ?? 0})`);

export function hotKeysPage() {
  const body = html('div', { class: 'pair hot-keys' });
  const keyTable = (keys, columns, none) => keys.length === 0 ? empty(none) :
    table([['Key', hotKey, 'title grow'], ['Shard', k => String(k.shard), 'number'],
      ['Slot', k => String(k.slot), 'number'], ...columns], keys);
  return {
    body,
    update({ hotkeys: { hottest, largest, silent } }) {
      patch(body,
        card('Hottest keys', incomplete(silent) || 'Estimated from samples of the last seconds', keyTable(hottest, [
          ['Reads/s', k => compact(k.readsPerSecond), 'number'],
          ['Writes/s', k => compact(k.writesPerSecond), 'number'],
        ], 'No key that you may read was used often.')),
        card('Largest keys', incomplete(silent) || 'Key and value',
          keyTable(largest, [['Size', k => bytes(k.bytes), 'number']], 'No large key that you may read is known.')));
    },
  };
}

// loader shows the result of a call in an element. It repeats no call, and drops the result of one that was overtaken.
function loader(element, path, render) {
  let current, result;
  return async (body, again) => {
    const request = JSON.stringify(body);
    if (request !== current || again) {
      current = request;
      result = body && call(path, { body });
    }
    const awaited = result;
    element.ariaBusy = 'true';
    const content = await Promise.resolve(awaited).then(render, failure);
    if (awaited !== result) return;
    element.ariaBusy = 'false';
    patch(element, content);
  };
}

export function keysPage(session) {
  let state = {}, asHex = false;

  function renderKeys({ keys, next }) {
    const { prefix, start } = state;
    return [
      keys.length === 0 ? empty(prefix ? 'No key has this prefix.' : 'There are no keys.') :
        html('ul', { class: 'key-list' }, keys.map(key => html('li', {}, keyLink(key, state)))),
      html('div', { class: 'pager' }, html('span', { class: 'note' }, counted(keys.length, 'key')),
        start && html('a', { class: 'button', href: address({ prefix }) }, 'First page'),
        next && html('a', { class: 'button', href: address({ prefix, start: next }) }, 'Next page'))];
  }

  function renderValue(item) {
    if (!item) return empty('Select a key to see its value.');
    const key = html('p', { class: 'full-key' }, show(atob(state.key)));
    if (!item.found) return [key, empty('This key does not exist.')];
    const { collection } = item;
    const facts = {
      ...collection ? { Type: collection.type, Length: integer(collection.length) } : { Size: bytes(item.size) },
      Version: item.version, Slot: String(item.slot),
      Expires: item.ttlMs ? `in ${duration(item.ttlMs)}${item.leased ? ', with its lease' : ''}` : 'never' };
    return [key,
      html('dl', { class: 'facts' }, Object.entries(facts).map(([name, fact]) =>
        html('div', {}, html('dt', {}, name), html('dd', {}, fact)))),
      ...collection ? renderMembers(collection) : renderBytes(item)];
  }

  function renderMembers({ columns, rows, length }) {
    const cell = i => row => show(atob(row[i] ?? ''), { bytesMax: 256 });
    return [rows.length > 0 && table(columns.map((name, i) => [name, cell(i), 'member']), rows),
      rows.length < length && html('p', { class: 'note' },
        withCode(`These are ${integer(rows.length)} of its members. \`ostraka do\` reads all.`))];
  }

  function renderBytes(item) {
    const value = atob(item.value ?? '');
    return [
      value === '' ? empty('The value is empty.') :
        html('pre', { class: asHex ? 'value hex' : 'value', tabindex: 0 },
          asHex ? hexDump(value) : show(value, { multiline: true })),
      value.length < item.size && html('p', { class: 'note' },
        withCode(`These are the first ${integer(value.length)} bytes. \`ostraka get\` prints all.`))];
  }

  const list = html('div'), detail = html('div');
  const loadKeys = loader(list, 'keys', renderKeys), loadValue = loader(detail, 'value', renderValue);
  const load = again => Promise.all([loadKeys({ prefix: state.prefix, start: state.start }, again),
    loadValue(state.key && { key: state.key }, again)]);

  const input = html('input', { type: 'search', 'aria-label': 'Prefix', autocomplete: 'off', autocapitalize: 'off',
    spellcheck: 'false', placeholder: 'Prefix, with \\xNN for any byte' });
  const form = html('form', { class: 'search', role: 'search' }, input, html('button', { class: 'primary' }, 'List'));
  form.onsubmit = event => {
    event.preventDefault();
    const next = address({ prefix: btoa(parse(input.value)) });
    if (location.hash === next) load(true);
    else location.hash = next;
  };
  const valueCard = card('Value', choice('Show as', { Text: false, Hex: true }, asHex, value => {
    asHex = value;
    load();
  }), detail);
  const prefixes = session.prefixes ?? [];
  return {
    heading: html('span', { class: 'note' }, 'Read-only'),
    body: html('div', { class: 'pair browser' },
      card('Keys', null, form, prefixes.length > 0 && html('p', { class: 'note prefixes' }, 'You may read ',
        prefixes.map(prefix => html('a', { href: address({ prefix }) }, show(atob(prefix), { bytesMax: 60 })))), list),
      valueCard),
    async navigate(parameters) {
      const base64 = name => /^([A-Za-z\d+/]{4})*([A-Za-z\d+/]{2}[A-Za-z\d+/=]=)?$/.test(parameters.get(name)) &&
        parameters.get(name) || undefined;
      const before = state;
      state = { prefix: base64('prefix') ?? prefixes[0], start: base64('start'), key: base64('key') };
      if (state.prefix !== before.prefix) input.value = unparse(atob(state.prefix ?? ''));
      await load();
      if (state.key) valueCard.scrollIntoView({ block: 'nearest' }); // on a narrow screen it is below the list
      else if (state.start !== before.start) scrollTo(0, 0);
    },
  };
}
