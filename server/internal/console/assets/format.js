// Numbers for people. Arguments may be strings, as 64-bit integers are in the JSON of protobuf messages.

const threeDigits = new Intl.NumberFormat('en', { maximumSignificantDigits: 3 });

function scaled(value, step, units) {
  let n = Number(value), unit = 0;
  for (; n >= 999.5 && unit < units.length - 1; unit++) n /= step;
  return threeDigits.format(n) + units[unit];
}

export const integer = n => Math.round(n).toLocaleString('en');
export const compact = n => scaled(Math.round(n * 10) / 10, 1000, ['', 'k', 'M', 'G']);
export const bytes = n => scaled(n, 1024, [' B', ' KiB', ' MiB', ' GiB', ' TiB']);
export const micros = n => scaled(n, 1000, [' µs', ' ms', ' s']);
export const clock = ms => new Date(ms).toLocaleTimeString('en-GB');
export const counted = (n, noun) => `${integer(n)} ${noun}${Number(n) === 1 ? '' : 's'}`;

export function duration(ms) {
  const s = Math.max(0, Math.round(ms / 1000));
  if (s < 60) return `${s} s`;
  const [large, small, units] = s < 3600 ? [60, 1, ['min', 's']] : s < 86400 ? [3600, 60, ['h', 'min']]
    : [86400, 3600, ['d', 'h']];
  const rest = Math.floor(s % large / small);
  return `${integer(Math.floor(s / large))} ${units[0]}` + (rest ? ` ${rest} ${units[1]}` : '');
}

export const sum = (items, of) => items.reduce((total, item) => total + Number(of(item)), 0);
