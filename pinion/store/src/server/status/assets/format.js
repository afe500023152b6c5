// Numbers with their units. A figure that is not known is a dash, never a zero.

const known = (format) => (value) => (value == null ? "–" : format(value));
const digits = (value) => String(Number(value.toPrecision(3)));

const scaled = (base, units) => known((value) => {
  let unit = 0;
  for (; value >= 999.5 && unit < units.length - 1; unit++) value /= base;
  return digits(value) + units[unit];
});

export const count = known((value) => Math.round(value).toLocaleString("en-US"));
export const brief = scaled(1000, ["", "k", "M", "G"]);
export const bytes = scaled(1024, [" B", " KiB", " MiB", " GiB", " TiB", " PiB"]);
export const micros = scaled(1000, [" µs", " ms", " s"]);
export const percent = known((share) => `${(100 * share).toFixed(share < 0.0995 ? 1 : 0)}%`);
export const counted = (value, noun) => `${count(value)} ${noun}${value === 1 ? "" : "s"}`;

export function age(seconds) {
  const units = [[86400, "d"], [3600, "h"], [60, "min"]];
  const [length, unit] = units.find(([length]) => seconds >= 2 * length) ?? [1, "s"];
  return `${Math.floor(seconds / length)} ${unit}`;
}

export const ago = (seconds) => (seconds < 0.5 ? "now" : `−${Math.round(seconds)} s`);
