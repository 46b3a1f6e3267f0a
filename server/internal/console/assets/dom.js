// Building and updating the page. Strings only ever become text nodes and attribute values: nothing is parsed as HTML,
// which the Content-Security-Policy enforces.

function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value !== false && value !== undefined) setAttribute(element, name, value);
  }
  element.append(...flatten(children));
  return element;
}

function setAttribute(element, name, value) {
  if (name === 'style') element.style.cssText = value; // the policy forbids the attribute itself
  else element.setAttribute(name, value === true ? '' : value);
}

const flatten = children => children.flat(Infinity).filter(c => c !== false && c !== null && c !== undefined);

export const html = (tag, attributes = {}, ...children) => fill(document.createElement(tag), attributes, children);

export const svg = (tag, attributes = {}, ...children) =>
  fill(document.createElementNS('http://www.w3.org/2000/svg', tag), attributes, children);

// patch gives an element new children. It changes only what differs, so that focus, selection and scroll positions
// survive a refresh. Event listeners of the new children may be lost.
export function patch(element, ...children) {
  const wanted = flatten(children).map(c => c instanceof Node ? c : document.createTextNode(c));
  wanted.forEach((next, i) => {
    const old = element.childNodes[i];
    if (!old) element.append(next);
    else if (old.nodeName !== next.nodeName) old.replaceWith(next);
    else if (old instanceof Element) patchElement(old, next);
    else if (old.data !== next.data) old.data = next.data;
  });
  while (element.childNodes.length > wanted.length) element.lastChild.remove();
}

function patchElement(old, next) {
  for (const name of old.getAttributeNames()) {
    if (!next.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of next.attributes) {
    if (old.getAttribute(name) !== value) setAttribute(old, name, value);
  }
  patch(old, ...next.childNodes);
}

export const card = (title, aside, ...body) =>
  html('section', { class: 'card', 'aria-label': title },
    html('div', { class: 'card-head' }, html('h2', {}, title), html('div', { class: 'aside' }, aside)), body);

export const empty = (...text) => html('p', { class: 'empty' }, text);

// badge's tone is good, warning, critical or neutral.
export const badge = (tone, text) => html('span', { class: `badge ${tone}` }, text);

export const meter = (share, label) =>
  html('span', { class: 'meter', role: 'progressbar', 'aria-label': label, 'aria-valuenow': Math.round(share * 100) },
    html('span', { style: `width: ${Math.min(share, 1) * 100}%` }));

// A column is [title, cell of a row, class].
export const table = (columns, rows) =>
  html('table', {},
    html('thead', {}, html('tr', {}, columns.map(([title, , c]) => html('th', { scope: 'col', class: c }, title)))),
    html('tbody', {}, rows.map(row =>
      html('tr', {}, columns.map(([title, cell, c]) => html('td', { class: c, 'data-title': title }, cell(row)))))));

// withCode sets the parts of a message that are between backticks as code.
export const withCode = message => message.split('`').map((part, i) => i % 2 ? html('code', {}, part) : part);

// choice is a row of buttons of which one is pressed. options maps their labels to values.
export function choice(label, options, initial, onChange) {
  const buttons = Object.entries(options).map(([text, value]) => {
    const button = html('button', { type: 'button', 'aria-pressed': String(value === initial) }, text);
    button.onclick = () => {
      buttons.forEach(b => b.setAttribute('aria-pressed', String(b === button)));
      onChange(value);
    };
    return button;
  });
  return html('div', { class: 'choice', role: 'group', 'aria-label': label }, buttons);
}

// cursor lets pointer and keyboard pick one of count() positions in an element. pick(x, width) finds the one under the
// pointer, and onMove gets it, or null when the cursor leaves.
export function cursor(element, { count, pick, onMove }) {
  let at = null;
  const move = to => onMove(at = to === null || !count() ? null : Math.max(0, Math.min(count() - 1, to)));
  element.tabIndex = 0;
  element.onpointermove = element.onpointerdown = event => {
    const box = element.getBoundingClientRect();
    move(pick(event.clientX - box.left, box.width));
  };
  element.onpointerleave = event => { if (event.pointerType !== 'touch') move(null); };
  element.onblur = () => move(null);
  element.onkeydown = event => {
    const before = at ?? count(), after = at ?? -1;
    const to = { ArrowLeft: before - 1, ArrowRight: after + 1, PageUp: before - 16, PageDown: after + 16,
      Home: 0, End: Infinity, Escape: null }[event.key];
    if (to === undefined || event.altKey) return;
    event.preventDefault();
    move(to);
  };
}
