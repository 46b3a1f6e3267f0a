// The slots as three strips over one axis: which shard owns them, what they hold, and how much they are used.

import { cursor, html, patch, svg } from './dom.js';
import { bytes, compact, counted, integer } from './format.js';

const slotCount = 16384, shardColors = 8;

export const shardClass = id => `shard-${id % shardColors}`;

// rangesOf returns the shards' slots as ranges [from, to).
const rangesOf = shards => shards.flatMap(shard => shard.ranges.map(text => {
  const [from, last = from] = text.split('-').map(Number);
  return { shard: shard.id, from, to: last + 1 };
})).sort((a, b) => a.from - b.from);

const percent = slots => `${slots / slotCount * 100}%`;

export function slotMap() {
  const strips = html('div', { class: 'strips', role: 'slider', 'aria-label': 'Slots', 'aria-valuemin': 0,
    'aria-valuemax': slotCount - 1 });
  const labels = html('div', { class: 'strip-labels' }), readout = html('p', { class: 'readout' });
  let ranges = [], bins = [], picked = null;

  const binSlots = () => slotCount / bins.length;
  const owners = i => ranges.filter(r => r.from < (i + 1) * binSlots() && r.to > i * binSlots()).map(r => r.shard);
  const heat = bin => bin.reads + bin.writes;
  const strip = (name, cell) => svg('svg', { class: name, viewBox: `0 0 ${bins.length || 1} 1`,
    preserveAspectRatio: 'none' }, bins.map(cell));

  function describe(i) {
    const bin = bins[i], shards = [...new Set(owners(i))];
    return `Slots ${i * binSlots()}–${(i + 1) * binSlots() - 1} · shard${shards.length > 1 ? 's' : ''} ` +
      `${shards.join(', ')} · ${counted(bin.keys, 'key')} · ${bytes(bin.bytes)} · ` +
      `${compact(bin.reads)} reads/s · ${compact(bin.writes)} writes/s`;
  }

  function draw() {
    const largest = Math.max(0, ...bins.map(b => b.bytes)), hottest = Math.max(0, ...bins.map(heat));
    const width = strips.clientWidth, text = bins[picked] && describe(picked);
    patch(strips,
      html('div', { class: 'owners' }, ranges.map(r => html('span',
        { class: shardClass(r.shard), style: `left: ${percent(r.from)}; width: ${percent(r.to - r.from)}` },
        (r.to - r.from) / slotCount * width > 9 * String(r.shard).length + 4 && String(r.shard)))),
      strip('sizes', (bin, i) => svg('rect', { class: shardClass(owners(i)[0]), x: i, width: width > 700 ? 0.8 : 1,
        y: 1 - bin.bytes / (largest || 1), height: 1 })),
      // By the square root, so that one hot key does not hide all other use.
      strip('heat', (bin, i) => svg('rect', { x: i, width: 1, height: 1,
        'fill-opacity': Math.sqrt(heat(bin) / (hottest || 1)).toFixed(2) })),
      html('div', { class: 'axis' }, [0, 4096, 8192, 12288, 16383].map(slot => html('span', {}, String(slot)))),
      text && html('div', { class: 'picked',
        style: `left: ${percent(picked * binSlots())}; width: ${percent(binSlots())}` }));
    patch(labels, html('span', {}, 'Shard'),
      html('span', {}, 'Size', html('small', {}, `max ${bytes(largest)}`)),
      html('span', {}, 'Heat', html('small', {}, `max ${compact(hottest)}/s`)));
    strips.ariaValueNow = text ? picked * binSlots() : 0;
    strips.ariaValueText = text ?? 'No slots selected';
    patch(readout, text ?? (bins.length ? `Each bar is ${integer(binSlots())} slots. ` +
      'Point at one, or use the arrow keys, for its figures.' : 'Size and heat are not known yet.'));
  }

  cursor(strips, {
    count: () => bins.length,
    pick: (x, width) => Math.floor(x / width * bins.length),
    onMove(i) {
      picked = i;
      draw();
    },
  });
  new ResizeObserver(draw).observe(strips);
  return {
    element: html('div', { class: 'slot-map' }, labels, strips, readout),
    update(shards, slots) {
      [ranges, bins] = [rangesOf(shards), slots?.bins ?? []];
      draw();
    },
  };
}
