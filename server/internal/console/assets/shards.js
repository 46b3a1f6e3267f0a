// Shards: their slots, replicas and load.

import { badge, card, empty, html, patch, table } from './dom.js';
import { bytes, compact, integer } from './format.js';
import { incomplete, problemList } from './overview.js';
import { shardClass, slotMap } from './slotmap.js';

function replicaBadge(r, leader) {
  if (!r.role) return badge('critical', `${r.node} no answer`);
  if (r.state !== 'ok') return badge(r.state === 'damaged' ? 'critical' : 'warning', `${r.node} ${r.state}`);
  return r.node === leader ? badge('good', `${r.node} leader`) : badge('neutral', r.node);
}

const shardName = id => [html('i', { class: `swatch ${shardClass(id)}` }), html('b', {}, `Shard ${id}`)];

function shardTable(shards, usage) {
  const rate = field => s => usage ? compact(usage.shards[s.id]?.[field] ?? 0) : '–';
  return table([
    ['Shard', s => [shardName(s.id), ' ', !s.leader && badge('critical', 'no leader')], 'title'],
    ['Replicas', s => s.replicas.map(r => replicaBadge(r, s.leader)), 'full'],
    ['Slots', s => html('span', { title: s.ranges.join(', ') }, integer(s.slots)), 'number'],
    ['Keys', s => integer(s.keys), 'number'],
    ['Size', s => bytes(s.bytes), 'number'],
    ['Reads/s', rate('reads'), 'number'],
    ['Writes/s', rate('writes'), 'number'],
    ['Term', s => integer(s.term), 'number'],
  ], shards);
}

const slotTable = (slots, columns, none) => slots?.length > 0 ?
  table([['Slot', s => html('b', {}, String(s.slot))], ['Shard', s => String(s.shard), 'number'], ...columns], slots) :
  empty(none);

export function shardsPage() {
  const slots = slotMap(), slotsNote = html('span');
  const problems = html('div', { class: 'stack' }), tables = html('div', { class: 'stack' });
  const ofCluster = html('div', { class: 'stack', hidden: true }, card('Slots', slotsNote, slots.element), tables);
  return {
    body: [problems, ofCluster],
    update({ cluster, slots: usage }) {
      ofCluster.hidden = !cluster.serving;
      patch(problems, problemList(cluster.problems));
      patch(slotsNote, incomplete(usage?.silent));
      slots.update(cluster.status.shards, usage);
      patch(tables, card('Shards', null, shardTable(cluster.status.shards, usage)),
        html('div', { class: 'pair' },
          card('Hottest slots', 'Estimated from samples', slotTable(usage?.hottest, [
            ['Reads/s', s => compact(s.reads), 'number'], ['Writes/s', s => compact(s.writes), 'number'],
          ], 'No slot was used in the last seconds.')),
          card('Largest slots', null, slotTable(usage?.largest, [
            ['Keys', s => integer(s.keys), 'number'], ['Size', s => bytes(s.bytes), 'number'],
          ], 'No slot holds keys.'))));
    },
  };
}
