// A line chart over time, with a legend that shows the newest values or those under the cursor.

import { cursor, html, patch, svg } from './dom.js';
import { clock } from './format.js';

const height = 168, left = 54, right = 14, top = 8, bottom = 24;
const tickSteps = [10, 20, 30, 60, 120, 180, 300].map(seconds => seconds * 1000);

// axisStep returns a round number of which four reach max.
function axisStep(max) {
  const power = 10 ** Math.floor(Math.log10(max / 4));
  return [1, 2, 2.5, 5, 10].map(m => m * power).find(step => 4 * step >= max);
}

// Each series is {label, class, of}; of returns a point's value, or undefined. The axis reaches at least axisMin.
export function lineChart(title, series, format, axisMin) {
  const plot = svg('svg', { height, 'aria-hidden': 'true' });
  const frame = html('div', { class: 'plot', role: 'group', 'aria-label': `${title}. Arrow keys show earlier values.` },
    plot);
  const legend = html('div', { class: 'legend' });
  let points = [], end = 0, span = 1, cursorTime = null;

  const x = time => left + (frame.clientWidth - left - right) * (1 - (end - time) / span);
  const distance = (point, px) => Math.abs(x(point.time) - px);

  // path joins neighbouring points. It leaves gaps where the node took no samples, or a series has no value.
  function path(s, y) {
    return points.map((p, i) => {
      if (s.of(p) === undefined) return '';
      const joined = i > 0 && !p.afterGap && s.of(points[i - 1]) !== undefined;
      return `${joined ? 'L' : 'M'}${x(p.time).toFixed(1)} ${y(s.of(p)).toFixed(1)}${joined ? '' : 'h0'}`;
    }).join('');
  }

  function draw() {
    const width = frame.clientWidth;
    if (!width) return;
    const step = axisStep(Math.max(axisMin, ...points.flatMap(p => series.map(s => s.of(p) ?? 0))));
    const y = value => top + (height - top - bottom) * (1 - value / (4 * step));
    const picked = points.find(p => p.time === cursorTime), shown = picked ?? points.at(-1);
    const tick = tickSteps.find(ms => x(end) - x(end - ms) >= 72) ?? span, times = [];
    for (let t = Math.ceil((end - span) / tick) * tick; x(t) < width - 28; t += tick) times.push(t);
    patch(plot,
      [0, 1, 2, 3, 4].map(i => [
        svg('path', { class: 'grid', d: `M${left} ${y(i * step)}H${width - right}` }),
        svg('text', { x: left - 8, y: y(i * step) + 4, 'text-anchor': 'end' }, i ? format(i * step) : '0')]),
      times.map(t => svg('text', { x: x(t), y: height - 5, 'text-anchor': 'middle' }, clock(t))),
      series.toReversed().map(s => svg('path', { class: `line ${s.class}`, d: path(s, y) })),
      picked && svg('path', { class: 'cursor', d: `M${x(picked.time)} ${top}V${height - bottom}` }),
      !points.some(p => series.some(s => s.of(p) !== undefined)) && svg('text',
        { x: x(end - span / 2), y: y(2.4 * step), 'text-anchor': 'middle' },
        points.length ? 'No operations' : 'Taking samples…'));
    legend.ariaLive = picked ? 'polite' : 'off';
    patch(legend,
      series.map(s => html('span', {}, html('i', { class: s.class }), s.label, ' ',
        html('b', {}, shown && s.of(shown) !== undefined ? format(s.of(shown)) : '–'))),
      picked && html('time', {}, clock(picked.time)));
  }

  cursor(frame, {
    count: () => points.length,
    pick: px => points.reduce((best, p, i) => distance(p, px) < distance(points[best], px) ? i : best, 0),
    onMove(i) {
      cursorTime = points[i]?.time;
      draw();
    },
  });
  new ResizeObserver(draw).observe(frame);
  return {
    element: html('div', {}, frame, legend),
    update(history, now, spanMs) {
      [points, end, span] = [history.filter(p => p.time >= now - spanMs), now, spanMs];
      draw();
    },
  };
}
