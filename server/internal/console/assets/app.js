// The console's frame: signing in, choosing a page, and refreshing its data.
//
// A page is a function of the session that returns {heading, body, update, navigate}; only body is required. update
// gets the newest responses of the page's sources, and navigate the parameters of the address.

import { call, signIn, signOut } from './api.js';
import { badge, empty, html, patch, withCode } from './dom.js';
import { clock, duration } from './format.js';
import { jobsPage } from './jobs.js';
import { hotKeysPage, keysPage } from './keys.js';
import { overviewPage } from './overview.js';
import { shardsPage } from './shards.js';

// A page can't be shown without its first source. needs names the session's fields that may refuse it.
const pages = [
  { name: 'overview', title: 'Overview', create: overviewPage, sources: ['cluster', 'slots'], needs: ['monitor'] },
  { name: 'shards', title: 'Shards', create: shardsPage, sources: ['cluster', 'slots'], needs: ['monitor'] },
  { name: 'jobs', title: 'Jobs', create: jobsPage, sources: ['cluster'], needs: ['monitor'] },
  { name: 'hotkeys', title: 'Hot keys', create: hotKeysPage, sources: ['hotkeys'], needs: ['monitor', 'keys'] },
  { name: 'keys', title: 'Keys', create: keysPage, sources: [], needs: ['keys'] },
];

const refreshMs = 2000, outdatedMs = 10_000;

const $ = selector => document.querySelector(selector);

let session; // undefined until it is known; null while the sign-in form is shown
let current; // the page that is shown: {page, view, sources}
let data = {}, failure, wake = () => {};

const refusalOf = page => page.needs.map(need => session.refusals[need]).find(Boolean);

function route() {
  if (!session) return;
  const [name, query] = location.hash.slice(1).split('?');
  const page = pages.find(p => p.name === name) ?? pages.find(p => !refusalOf(p)) ?? pages[0];
  if (page !== current?.page) {
    const refusal = refusalOf(page);
    const view = refusal ? { body: html('div', { class: 'card' }, empty(withCode(refusal))) } : page.create(session);
    const heading = html('h1', { tabindex: -1 }, page.title), first = !current;
    current = { page, view, sources: refusal ? [] : page.sources };
    document.title = `${page.title} · Ostraka ${session.node}`;
    patch($('nav'), pages.map(p => html('a', { href: `#${p.name}`, 'aria-current': p === page && 'page' }, p.title)));
    $('main').replaceChildren(html('div', { class: 'heading' }, heading, view.heading),
      html('div', { class: 'stack' }, view.body));
    if (!first) heading.focus();
    failure = undefined;
    render();
    wake();
  }
  current.view.navigate?.(new URLSearchParams(query));
}

function render() {
  if (data[current?.sources[0]]) current.view.update(data);
  const status = data.cluster?.status;
  patch($('footer'), session && `Served by node ${session.node}`,
    status?.clusterId && ` · cluster ${status.clusterId} · format level ${status.formatLevel}`);
  renderFreshness();
}

// renderFreshness says how old the page's data are, and dims them if they can't be trusted.
function renderFreshness() {
  const received = data[current?.sources[0]]?.received, age = Date.now() - received;
  const outdated = session !== null && (failure !== undefined || age > outdatedMs);
  $('main').classList.toggle('outdated', outdated && received !== undefined);
  patch($('#freshness'), received && badge(outdated ? 'warning' : 'good', outdated ? `${duration(age)} old` : 'Live'));
  patch($('#outdated'), outdated && html('div', { class: 'notice warning' },
    received && html('strong', {}, `This page shows data from ${clock(received)}. `),
    withCode(failure?.message ?? 'Waiting for newer data.'), failure && ' Trying again.'));
}

function setSession(next) {
  const identity = s => JSON.stringify(s && { ...s, received: 0 });
  if (identity(next) === identity(session)) return;
  [session, current, data] = [next, undefined, {}]; // nothing of one user stays for the next
  patch($('#user'), session?.user);
  $('#sign-out').hidden = !session?.signedIn;
  if (session) return route();
  document.title = 'Sign in · Ostraka';
  patch($('nav'));
  $('main').replaceChildren(signInForm());
  $('main input').focus();
}

function signInForm() {
  const user = html('input', { autocomplete: 'username', autocapitalize: 'off', spellcheck: 'false', required: true });
  const password = html('input', { type: 'password', autocomplete: 'current-password', required: true });
  const refusal = html('div', { role: 'alert' });
  const form = html('form', { class: 'card sign-in' }, html('h1', {}, 'Sign in'),
    html('p', { class: 'note' }, 'Use your Ostraka password, or a client certificate in the browser.'),
    html('label', {}, 'User', user), html('label', {}, 'Password', password), refusal,
    html('button', { class: 'primary' }, 'Sign in'));
  form.onsubmit = event => {
    event.preventDefault();
    signIn(user.value, password.value).then(() => {
      session = undefined;
      wake();
    }, error => {
      patch(refusal, html('div', { class: 'notice critical' }, withCode(error.message)));
      password.select();
    });
  };
  return form;
}

async function refresh() {
  try {
    setSession(await call('session'));
    const into = data, { sources } = current;
    // The node takes samples of traffic only while it is asked for the cluster, so every page asks.
    for (const source of new Set(session.refusals.monitor ? sources : [...sources, 'cluster'])) {
      into[source] = await call(source).catch(error => { if (source === sources[0]) throw error; });
      failure = undefined;
      render();
    }
    failure = undefined;
  } catch (error) {
    if (error.status === 401) setSession(null);
    failure = error;
  }
  if (failure || current.sources.length === 0) render();
}

// A hidden tab asks for nothing, and neither does the sign-in form: each refusal goes into the audit log.
async function poll() {
  for (;;) {
    const woken = new Promise(resolve => { wake = resolve; });
    if (!document.hidden) await refresh();
    await Promise.race([woken, new Promise(resolve => session !== null && setTimeout(resolve, refreshMs))]);
  }
}

function setTheme(theme) {
  document.documentElement.dataset.theme = theme;
  patch($('#theme'), theme === 'dark' ? 'Light' : 'Dark');
  $('#theme').ariaLabel = `${$('#theme').textContent} theme`;
}

const prefersDark = matchMedia('(prefers-color-scheme: dark)');
prefersDark.onchange = () => setTheme(localStorage.getItem('theme') ?? (prefersDark.matches ? 'dark' : 'light'));
prefersDark.onchange();
$('#theme').onclick = () => {
  localStorage.setItem('theme', document.documentElement.dataset.theme === 'dark' ? 'light' : 'dark');
  prefersDark.onchange();
};
$('#sign-out').onclick = () => signOut().then(() => location.replace(location.pathname));
addEventListener('hashchange', route);
document.addEventListener('visibilitychange', () => wake());
setInterval(renderFreshness, 1000);
poll();
