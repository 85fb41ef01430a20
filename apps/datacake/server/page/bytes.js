// Keys and values are Uint8Arrays. This module converts them to and from text, JSON and URLs, without loss.

const encoder = new TextEncoder(), decoder = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
// Browsers hide or change these characters, or reorder the text around them. Tabs and line feeds are not included.
const UNPRINTABLE = /[\0-\x08\x0b-\x1f\x7f-\x9f\u200b\u202a-\u202e\u2066-\u2069\ufeff]/;

const hexOf = byte => byte.toString(16).padStart(2, "0");
const binaryString = bytes => Array.from(bytes, byte => String.fromCharCode(byte)).join("");
const fromBinaryString = text => Uint8Array.from(text, character => character.charCodeAt(0));

export const fromText = text => encoder.encode(text);
export const toBase64 = bytes => btoa(binaryString(bytes));
export const toUrl = bytes => Array.from(bytes, byte => `%${hexOf(byte)}`).join("");
export const startsWith = (bytes, prefix) => prefix.every((byte, i) => byte === bytes[i]);
export const equal = (a, b) => a === null || b === null ? a === b : a.length === b.length && startsWith(a, b);

// Returns null unless the bytes are printable UTF-8.
export function toText(bytes) {
  try {
    const text = decoder.decode(bytes);
    return UNPRINTABLE.test(text) ? null : text;
  } catch {
    return null;
  }
}

// The HTTP API sends bytes as a string or as {"base64": "..."}.
export const fromJson = json =>
  json === null ? null : typeof json === "object" ? fromBinaryString(atob(json.base64)) : fromText(String(json));
export const toJson = word => word instanceof Uint8Array ? toText(word) ?? { base64: toBase64(word) } : String(word);

// Writes each byte outside printable ASCII as \xNN, and a backslash as \\.
export const toEscaped = bytes =>
  binaryString(bytes).replace(/[^ -~]|\\/g, found => found === "\\" ? "\\\\" : `\\x${hexOf(found.charCodeAt(0))}`);
export const fromEscaped = text => fromBinaryString(binaryString(fromText(text))
  .replace(/\\x([0-9a-fA-F]{2})|\\\\/g, (_, digits) => digits ? String.fromCharCode(parseInt(digits, 16)) : "\\"));

export const toHex = bytes => Array.from(bytes, hexOf).join(" ");

export function fromHex(text) {
  const digits = text.replace(/\s/g, "");
  if (digits.length % 2 !== 0 || /[^0-9a-f]/i.test(digits)) {
    throw new Error("Hex input must consist of pairs of the digits 0-9 and a-f.");
  }
  return Uint8Array.from(digits.match(/../g) ?? [], pair => parseInt(pair, 16));
}

// Returns one short piece of text, for lists and headings.
export function preview(bytes, maxLength = 600) {
  const text = toText(bytes) ?? toEscaped(bytes.subarray(0, maxLength + 1));
  return text === "" ? "(empty)" : text.length > maxLength ? `${text.slice(0, maxLength)}…` : text;
}
