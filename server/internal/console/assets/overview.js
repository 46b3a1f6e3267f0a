// The overview: health, totals, traffic, slots and nodes.

import { lineChart } from './chart.js';
import { badge, card, choice, html, meter, patch, table, withCode } from './dom.js';
import { bytes, compact, counted, integer, micros, sum } from './format.js';
import { jobList } from './jobs.js';
import { slotMap } from './slotmap.js';

export const problemList = problems => problems.map(p =>
  html('div', { class: `notice ${p.severity}` }, html('strong', {}, p.summary), ' ', withCode(p.advice)));

// incomplete says which nodes are missing from figures of usage.
export const incomplete = silent => silent?.length > 0 && `Without ${silent.join(', ')}: no answer`;

function health({ problems, status }) {
  if (status.nodes[0].state === 'blank' && !status.clusterId) return badge('neutral', 'No cluster');
  if (problems.some(p => p.severity === 'critical')) return badge('critical', 'Unavailable');
  return problems.some(p => p.severity === 'warning') ? badge('warning', 'Degraded') : badge('good', 'Healthy');
}

function totals({ status: { nodes, shards, replicas }, history, time }) {
  const now = history.at(-1)?.time === time && history.at(-1), p99 = us => us === undefined ? '–' : micros(us);
  const total = (title, value, note, bad) => html('div', { class: bad ? 'total bad' : 'total' },
    html('dt', {}, title), html('dd', {}, value), html('dd', { class: 'note' }, note));
  const up = nodes.filter(n => n.state === 'up').length, led = shards.filter(s => s.leader).length;
  return [
    total('Nodes up', `${up} of ${nodes.length}`, `${counted(replicas, 'replica')} per shard`, up < nodes.length),
    total('Shards with a leader', `${led} of ${shards.length}`, '16,384 slots', led < shards.length),
    total('Keys', integer(sum(shards, s => s.keys)), `${bytes(sum(shards, s => s.bytes))} with values`),
    total('Memory', bytes(sum(nodes, n => n.memoryBytes)), 'of all replicas'),
    total('Operations/s', now ? compact(now.reads + now.writes) : '–', `${now ? compact(now.failed) : '–'} failed`),
    total('Write latency, p99', p99(now.writeP99), `reads ${p99(now.readP99)}`),
  ];
}

const stateTones = { up: 'good', unreachable: 'critical', superseded: 'critical', blank: 'neutral' };

function nodeTable({ status, nodeRates }) {
  const known = cell => n => n.state === 'unreachable' ? '–' : cell(n);
  const held = n => status.shards.filter(s => s.replicas.some(r => r.node === n.id)).length;
  const memory = n => Number(n.memoryLimitBytes) === 0 ? bytes(n.memoryBytes) :
    [`${bytes(n.memoryBytes)} of ${bytes(n.memoryLimitBytes)}`, meter(n.memoryBytes / n.memoryLimitBytes, 'Memory')];
  return table([
    ['Node', n => [html('b', {}, n.id), n.id === status.metaLeader && html('small', {}, ' meta leader')], 'title half'],
    ['State', n => [badge(stateTones[n.state] ?? 'warning', n.state), n.leaving && badge('warning', 'leaving')],
      'title half state'],
    ['Address', n => n.address, 'wide'],
    ...status.nodes.some(n => n.zone) ? [['Zone', n => n.zone || '–']] : [],
    ['Replicas', n => integer(held(n)), 'number'],
    ['Leaders', n => integer(status.shards.filter(s => s.leader === n.id).length), 'number'],
    ['Ops/s', n => Object.hasOwn(nodeRates, n.id) ? compact(nodeRates[n.id]) : '–', 'number'],
    ['Memory', known(memory), 'number'],
    ['Build', known(n => html('span', { class: 'clip', title: n.build }, n.build)), 'build'],
  ], status.nodes);
}

let spanMs = 60_000; // outlives the page

export function overviewPage() {
  const throughput = lineChart('Throughput', [
    { label: 'Reads', class: 'reads', of: p => p.reads },
    { label: 'Writes', class: 'writes', of: p => p.writes },
    { label: 'Failed', class: 'failed', of: p => p.failed }], compact, 4);
  const latency = lineChart('Latency', [
    { label: 'Read p99', class: 'reads', of: p => p.readP99 },
    { label: 'p50', class: 'reads median', of: p => p.readP50 },
    { label: 'Write p99', class: 'writes', of: p => p.writeP99 },
    { label: 'p50', class: 'writes median', of: p => p.writeP50 }], micros, 400);
  let last;
  const plot = () => [throughput, latency].forEach(chart => chart.update(last.history, last.time, spanMs));
  const span = choice('Time span', { '1 min': 60_000, '5 min': 300_000, '15 min': 900_000 }, spanMs, ms => {
    spanMs = ms;
    if (last) plot();
  });
  const slots = slotMap(), slotsNote = html('span');
  const state = html('span', { id: 'health', role: 'status' }), problems = html('div', { class: 'stack' });
  const figures = html('dl', { class: 'card totals' }), jobs = html('div', { class: 'stack' }), nodes = html('div');
  const ofCluster = html('div', { class: 'stack', hidden: true }, figures,
    html('div', { class: 'pair' }, card('Throughput', 'Operations per second', throughput.element),
      card('Latency', 'Measured in the nodes', latency.element)),
    jobs, card('Slots', slotsNote, slots.element));
  return {
    heading: [state, span],
    body: [problems, ofCluster, card('Nodes', null, nodes)],
    update({ cluster, slots: usage }) {
      last = cluster;
      ofCluster.hidden = span.hidden = !cluster.serving;
      patch(state, health(cluster));
      patch(problems, problemList(cluster.problems));
      patch(figures, totals(cluster));
      const running = cluster.status.jobs;
      patch(jobs, running.length > 0 && card('Running jobs', null, jobList(running, cluster.time)));
      patch(nodes, nodeTable(cluster));
      patch(slotsNote, incomplete(usage?.silent));
      slots.update(cluster.status.shards, usage);
      plot();
    },
  };
}
