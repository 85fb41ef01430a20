// Sends requests to the node that served the page, with the credentials of this browser tab.
import { fromText, toBase64, toUrl } from "./bytes.js";
import { sentence } from "./format.js";

const CREDENTIALS = "datacake-login";

// The status is 0 if the node did not respond.
export class ApiError extends Error {
  constructor(status, message) {
    super(sentence(message));
    this.status = status;
  }
}

export const hasCredentials = () => sessionStorage.getItem(CREDENTIALS) !== null;
export const clearCredentials = () => sessionStorage.removeItem(CREDENTIALS);

// Without a user name, the secret is a token. A header cannot hold the invisible characters of a pasted token.
export const setCredentials = (user, secret) => sessionStorage.setItem(CREDENTIALS,
  user ? `Basic ${toBase64(fromText(`${user}:${secret}`))}` : `Bearer ${secret.replace(/[^ -~]/g, "")}`);

// Joins strings and bytes to a path. A browser would resolve the parts "." and "..", and so address another key.
export function pathOf(root, ...parts) {
  const encoded = parts.map(part => toUrl(typeof part === "string" ? fromText(part) : part));
  if (encoded.some(part => /^(%2e){0,2}$/.test(part))) {
    throw new Error('A URL cannot contain an empty name, "." or "..". Use another name, or a bulk write.');
  }
  return [root, ...encoded].join("/");
}

function withQuery(path, query) {
  const pairs = Object.entries(query).filter(([, value]) => (value ?? null) !== null)
    .map(([name, value]) => `${name}=${value instanceof Uint8Array ? toUrl(value) : encodeURIComponent(value)}`);
  return pairs.length > 0 ? `${path}?${pairs.join("&")}` : path;
}

// Resolves to {status, headers, bytes, text(), json()}. Throws an ApiError for a failure that is not in `accept`.
export async function request(method, path, { query = {}, body, headers, accept = [], timeoutMs = 70_000 } = {}) {
  const credentials = hasCredentials() && { Authorization: sessionStorage.getItem(CREDENTIALS) };
  let response, bytes;
  try {
    response = await fetch(withQuery(path, query), {
      method, body, cache: "no-store", signal: AbortSignal.timeout(timeoutMs),
      headers: { "X-Requested-With": "fetch", ...credentials, ...headers }, // The browser must not ask for a password.
    });
    bytes = new Uint8Array(await response.arrayBuffer());
  } catch {
    const outcome = method === "GET" ? "" : " If you requested a change, it may or may not have been applied.";
    throw new ApiError(0, `The node does not respond.${outcome}`);
  }
  const text = () => new TextDecoder().decode(bytes);
  const result = { status: response.status, headers: response.headers, bytes, text, json: () => JSON.parse(text()) };
  if (response.ok || accept.includes(response.status)) return result;
  const isJson = response.headers.get("Content-Type") === "application/json" && bytes.length > 0;
  throw new ApiError(response.status,
    isJson ? result.json().error.message : `The request failed with HTTP status ${response.status}.`);
}

export const getJson = async (path, options) => (await request("GET", path, options)).json();

// Reads a listing, which has one JSON object per line.
export async function getLines(path, query) {
  const response = await request("GET", path, { query });
  return response.text().split("\n").filter(line => line).map(line => JSON.parse(line));
}
