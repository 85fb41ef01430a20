// The documents, collections, counters and registers of a keyspace, as a source (source.js).
import { getLines, pathOf, request } from "./api.js";
import { equal, fromEscaped, fromJson, fromText, toText } from "./bytes.js";
import { Conflict, keyExists, PAGE_SIZE, TYPES } from "./source.js";

// Each type has its own routes and its own names. A listing goes through the types in this order.
const ROOTS = {
  document: "kv", map: "maps", set: "sets", zset: "sorted", list: "lists", counter: "counters", register: "registers",
};

const ttlOf = ({ expires }) => expires ? Math.max(1, Date.parse(expires) - Date.now()) : null;

export class KeyspaceSource {
  types = Object.keys(ROOTS);
  readOnlyTypes = ["list"]; // The HTTP API has no routes for the items of a list.
  searchHint = "Key prefix";

  constructor(keyspace) {
    Object.assign(this, { keyspace, id: `keyspace:${keyspace}`, label: keyspace });
  }

  #path({ name, type }, row) {
    return pathOf(ROOTS[type], this.keyspace, name, ...row?.id ? [row.id] : []);
  }

  async #listKeys(type, query) {
    const lines = await getLines(pathOf(ROOTS[type], this.keyspace), query);
    return lines.map(line => ({ name: fromJson(line.key), type, ttlMs: ttlOf(line) }));
  }

  async scan(search, onlyType, cursor) {
    let { types, after } = cursor ?? { types: onlyType ? [onlyType] : this.types };
    const keys = [];
    let warning;
    while (types.length > 0 && keys.length < PAGE_SIZE) {
      const limit = PAGE_SIZE - keys.length;
      const page = await this.#listKeys(types[0], { prefix: fromEscaped(search), after, limit }).catch(error => {
        if (types[0] !== "register" || onlyType) throw error;
        warning = `Registers are not listed. ${error.message}`; // Only registers need a majority.
        return [];
      });
      keys.push(...page);
      [types, after] = page.length < limit ? [types.slice(1), null] : [types, page.at(-1).name];
    }
    return { keys, warning, cursor: types.length > 0 ? { types, after } : null };
  }

  // Reads a single value or one element. Resolves to {value, ttlMs, tag}, or to null if there is none.
  async #read(key, row) {
    const response = await request("GET", this.#path(key, row), { accept: [404] });
    if (response.status === 404) return null;
    if (key.type === "counter") { // JSON.parse would round a number of 64 bits.
      return { value: fromText(response.text().match(/,"value":(-?\d+)/)[1]), ttlMs: ttlOf(response.json()) };
    }
    const ttlMs = 1000 * response.headers.get("X-Datacake-TTL") || null;
    return { value: response.bytes, ttlMs, tag: response.headers.get("ETag") };
  }

  async describe(key) {
    if (TYPES[key.type].row) {
      const [first] = await this.#listKeys(key.type, { prefix: key.name, limit: 1 });
      return first && equal(first.name, key.name) ? first : null;
    }
    const found = await this.#read(key);
    return found && { ...key, ...found, length: key.type === "counter" ? undefined : found.value.length };
  }

  async rows(key, cursor) {
    if (!TYPES[key.type].row) return { rows: [{ id: null, value: key.value }], cursor: null };
    const { skip, after } = cursor ?? { skip: 0 };
    const query = key.type === "zset" ? { skip } : { after, values: key.type === "map" ? 1 : null };
    const lines = await getLines(this.#path(key), { ...query, limit: PAGE_SIZE });
    const rows = lines.map((line, i) => ({
      id: fromJson(key.type === "list" ? skip + i : line.key), value: fromJson(line.value ?? line.score ?? null),
      ttlMs: ttlOf(line),
    }));
    if (lines.length < PAGE_SIZE) return { rows, cursor: null };
    return { rows, cursor: { skip: skip + PAGE_SIZE, after: fromJson(lines.at(-1).key) } };
  }

  // Resolves to the current row, or throws a Conflict unless the row has the expected value.
  async #check(key, row, expected) {
    const current = await this.#read(key, row), value = current?.value ?? null;
    const score = bytes => Number(toText(bytes).replace("inf", "Infinity"));
    const isSame = key.type === "zset" && value && expected ? score(value) === score(expected) : equal(value, expected);
    if (!isSame && key.type !== "set") throw new Conflict(value);
    return current;
  }

  // Sends a change that applies only to the version `current`.
  async #change(method, key, row, current, options) {
    const headers = current ? { "If-Match": current.tag } : { "If-None-Match": "*" };
    const { status } = await request(method, this.#path(key, row), { ...options, headers, accept: [409, 412] });
    if (status >= 400) throw new Conflict((await this.#read(key, row))?.value ?? null);
  }

  // Adding the difference keeps the counter's TTL, and the increments that other clients make meanwhile.
  #addToCounter(key, value, current) {
    if (!/^-?\d+$/.test(toText(value))) throw new Error("A counter must be a whole number.");
    const add = BigInt(toText(value)) - BigInt(current ? toText(current.value) : 0);
    if (BigInt.asIntN(64, add) !== add) throw new Error("A counter and its change must each fit in 64 bits.");
    return request("POST", this.#path(key), { query: { add } });
  }

  // A write replaces the TTL, so the request repeats the remaining time.
  async put(key, row, expected, seconds) {
    const current = await this.#check(key, row, expected);
    if (key.type === "counter") return this.#addToCounter(key, row.value, current);
    const ttl = current?.ttlMs ? current.ttlMs / 1000 : seconds;
    return this.#change("PUT", key, row, current, { body: row.value, query: { ttl } });
  }

  async create(key, row, seconds) {
    const hasOwnTtl = key.type === "document" || key.type === "register";
    if (await this.describe(key)) throw keyExists();
    await this.put(key, row, null, hasOwnTtl ? seconds : null).catch(error => {
      throw error instanceof Conflict ? keyExists() : error;
    });
    if (seconds && !hasOwnTtl) await this.expire(key, seconds);
  }

  async remove(key, row) {
    const current = await this.#check(key, row, row.value);
    if (current) await this.#change("DELETE", key, row, current);
  }

  expire(key, seconds) {
    return request("PATCH", this.#path(key), { query: { ttl: seconds ?? "none" } });
  }

  delete(key) {
    return request("DELETE", this.#path(key));
  }
}
