// Formats numbers for people. An unknown number is shown as a dash.

const orDash = format => value => Number.isFinite(value) ? format(value) : "–";
const rounded = value => value.toLocaleString("en", { maximumSignificantDigits: 3 });

function scaled(value, units) {
  const [size, name] = units.findLast(([unit]) => value >= unit) ?? units[0];
  return `${rounded(value / size)} ${name}`;
}

export const count = orDash(value => value.toLocaleString("en"));
export const plural = (value, one, many = `${one}s`) => `${count(value)} ${value === 1 ? one : many}`;
export const rate = orDash(value =>
  `${value.toLocaleString("en", { notation: "compact", maximumSignificantDigits: 3 })}/s`);
export const size = orDash(bytes =>
  scaled(bytes, ["B", "KiB", "MiB", "GiB", "TiB"].map((name, i) => [1024 ** i, name])));
export const latency = orDash(seconds => scaled(seconds, [[1e-6, "µs"], [1e-3, "ms"], [1, "s"]]));
export const clockTime = unixMs => new Date(unixMs).toLocaleTimeString("en-GB");
export const dateTime = unixMs => new Date(unixMs).toLocaleString("sv"); // Swedish dates follow ISO 8601.
export const sentence = text => text[0].toUpperCase() + text.slice(1) + (/[.!?]$/.test(text) ? "" : ".");

// Shows the two largest units, as in "2 h 5 min".
export const duration = orDash(ms => {
  const seconds = Math.ceil(ms / 1000);
  const parts = [[seconds / 86400, "d"], [seconds / 3600 % 24, "h"], [seconds / 60 % 60, "min"], [seconds % 60, "s"]];
  const first = parts.findIndex(([value]) => value >= 1);
  if (first < 0) return "0 s";
  return parts.slice(first, first + 2).filter(([value]) => value >= 1)
    .map(([value, unit]) => `${Math.floor(value)} ${unit}`).join(" ");
});
