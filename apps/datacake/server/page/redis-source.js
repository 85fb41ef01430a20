// The keys of a Redis database, as a source (source.js).
import { getLines, pathOf } from "./api.js";
import { equal, fromEscaped, fromJson, fromText, startsWith, toEscaped, toText } from "./bytes.js";
import { runCommands } from "./redis.js";
import { session } from "./session.js";
import { Conflict, EDITABLE_BYTES_MAX, keyExists, keyIsGone, PAGE_SIZE } from "./source.js";

const SCAN_ROUNDS_MAX = 50; // A search for rare keys pauses after this many SCAN commands.

// ARGV has a flag and the expected reply, and then the commands, each after its number of words. The first command
// reads. The other commands run only if its reply is the expected one.
const COMPARE_AND_SET = `
  local at = 3
  local function run()
    local first = at + 1
    at = first + ARGV[at]
    return redis.call(unpack(ARGV, first, at - 1))
  end
  local current = run()
  if (current and tostring(current)) ~= (ARGV[1] == '1' and ARGV[2]) then return {current} end
  while at <= #ARGV do run() end
  return {}`;

const pairs = list => Array.from({ length: list.length / 2 }, (_, i) => [list[2 * i], list[2 * i + 1]]);
const toRow = ([id, value = null]) => ({ id: fromJson(id), value: fromJson(value) });
const scanPage = (cursor, rows) => ({ rows: rows.map(toRow), cursor: cursor === "0" ? null : cursor });
const rangePage = (start, rows) =>
  ({ rows: rows.map(toRow), cursor: rows.length < PAGE_SIZE ? null : start + PAGE_SIZE });

// Only a search with * is a pattern, because keys such as "user[1]" and "/page?id=7" are common.
function patternOf(search) {
  const bytes = fromEscaped(search), special = fromText("*?[\\");
  if (search.includes("*")) return bytes;
  const escaped = [...bytes].flatMap(byte => special.includes(byte) ? [...fromText("\\"), byte] : [byte]);
  return Uint8Array.from([...escaped, ...fromText("*")]);
}

function streamPage(entries) {
  const text = word => JSON.stringify(toText(fromJson(word)) ?? toEscaped(fromJson(word)));
  const rows = entries.map(([id, fields]) =>
    toRow([id, `{${pairs(fields).map(([name, value]) => `${text(name)}: ${text(value)}`).join(", ")}}`]));
  return { rows, cursor: entries.length < PAGE_SIZE ? null : `(${entries.at(-1)[0]}` };
}

function streamFields(value) {
  try {
    const fields = JSON.parse(toText(value)), words = Object.entries(fields).flat();
    const areStrings = words.every(word => typeof word === "string");
    if (fields.constructor === Object && words.length > 0 && areStrings) return words;
  } catch {
    // Invalid JSON gets the same advice as JSON of the wrong shape.
  }
  throw new Error('The fields must be a JSON object of strings, such as {"item": "book"}.');
}

// Redis cannot delete a list item by its index, so the item gets a unique value first.
function removeListItem(key, { id }) {
  const marker = `deleted:${crypto.getRandomValues(new Uint32Array(4)).join("-")}`;
  return [["LSET", key, id, marker], ["LREM", key, 1, marker]];
}

// For each type, `list` reads a page that `page` decodes, `get` reads one row, and `put` and `remove` change it.
const COMMANDS = {
  string: {
    length: "STRLEN",
    list: key => ["GETRANGE", key, 0, EDITABLE_BYTES_MAX],
    page: value => ({ rows: [toRow([null, value])], cursor: null }),
    get: key => ["GET", key],
    put: (key, { value }) => [["SET", key, value, "KEEPTTL"]],
  },
  hash: {
    length: "HLEN",
    list: (key, cursor) => ["HSCAN", key, cursor ?? 0, "COUNT", PAGE_SIZE],
    page: ([cursor, items]) => scanPage(cursor, pairs(items)),
    get: (key, { id }) => ["HGET", key, id],
    // HSET would remove the TTL of the field. Only consistent databases have such TTLs, and HSETEX.
    put: (key, { id, value }, mode) =>
      [mode === "consistent" ? ["HSETEX", key, "KEEPTTL", "FIELDS", 1, id, value] : ["HSET", key, id, value]],
    remove: (key, { id }) => [["HDEL", key, id]],
  },
  list: {
    length: "LLEN",
    list: (key, start) => ["LRANGE", key, start ?? 0, (start ?? 0) + PAGE_SIZE - 1],
    page: (items, start) => rangePage(start ?? 0, items.map((item, i) => [(start ?? 0) + i, item])),
    get: (key, { id }) => id && ["LINDEX", key, id],
    put: (key, { id, value }) => [id ? ["LSET", key, id, value] : ["RPUSH", key, value]],
    remove: removeListItem,
  },
  set: {
    length: "SCARD",
    list: (key, cursor) => ["SSCAN", key, cursor ?? 0, "COUNT", PAGE_SIZE],
    page: ([cursor, members]) => scanPage(cursor, members.map(member => [member])),
    put: (key, { id }) => [["SADD", key, id]],
    remove: (key, { id }) => [["SREM", key, id]],
  },
  zset: {
    length: "ZCARD",
    list: (key, start) => ["ZRANGE", key, start ?? 0, (start ?? 0) + PAGE_SIZE - 1, "WITHSCORES"],
    page: (items, start) => rangePage(start ?? 0, pairs(items)),
    get: (key, { id }) => ["ZSCORE", key, id],
    put: (key, { id, value }) => [["ZADD", key, value, id]],
    remove: (key, { id }) => [["ZREM", key, id]],
  },
  stream: {
    length: "XLEN",
    list: (key, cursor) => ["XREVRANGE", key, cursor ?? "+", "-", "COUNT", PAGE_SIZE],
    page: streamPage,
    put: (key, { value }) => [["XADD", key, "*", ...streamFields(value)]],
    remove: (key, { id }) => [["XDEL", key, id]],
  },
};

export class RedisSource {
  constructor({ number, keyspace, mode }) {
    Object.assign(this, { number, keyspace, mode, id: `db:${number}`, label: `Database ${number} (${mode})` });
    this.types = mode === "strong" ? ["string"]
      : Object.keys(COMMANDS).filter(type => type !== "stream" || mode === "consistent");
    this.searchHint = mode === "strong" ? "Key prefix" : "Key prefix, or a pattern such as *:42";
  }

  #run(...commands) {
    return runCommands(this.number, ...commands);
  }

  // Strong prefixes do not apply to consistent databases.
  #isStrong(name) {
    if (this.mode === "consistent") return false;
    return this.mode === "strong" || session.strong_prefixes.some(prefix => startsWith(name, prefix));
  }

  // Omits the keys that do not exist.
  async #lookUp(names) {
    const replies = await this.#run(...names.flatMap(name => [["TYPE", name], ["PTTL", name]]));
    return pairs(replies).map(([type, ttlMs], i) => ({ name: names[i], type, ttlMs: ttlMs < 0 ? null : ttlMs }))
      .filter(key => key.type !== "none");
  }

  // SCAN does not see strong keys, because they are registers.
  async #scanStrong(prefix, after) {
    const lines = await getLines(pathOf("registers", this.keyspace), { prefix, after, limit: PAGE_SIZE });
    const names = lines.map(line => fromJson(line.key));
    return { keys: await this.#lookUp(names), cursor: names.length < PAGE_SIZE ? null : names.at(-1) };
  }

  async scan(search, type, cursor) {
    if (this.#isStrong(fromEscaped(search))) return this.#scanStrong(fromEscaped(search), cursor);
    const filter = ["MATCH", patternOf(search), ...type ? ["TYPE", type] : []], names = [];
    for (let round = 0; round < SCAN_ROUNDS_MAX && cursor !== "0" && names.length < PAGE_SIZE; round++) {
      const count = round === 0 ? PAGE_SIZE : 10 * PAGE_SIZE;
      const [page] = await this.#run(["SCAN", cursor ?? 0, "COUNT", count, ...filter]);
      cursor = page[0];
      names.push(...page[1].map(fromJson));
    }
    return { keys: await this.#lookUp(names), cursor: cursor === "0" ? null : cursor };
  }

  async describe({ name }) {
    const [key] = await this.#lookUp([name]);
    return key ? { ...key, length: (await this.#run([COMMANDS[key.type].length, name]))[0] } : null;
  }

  async rows({ name, type }, cursor) {
    const [reply] = await this.#run(COMMANDS[type].list(name, cursor));
    const page = COMMANDS[type].page(reply, cursor);
    if (type === "hash" && this.mode === "consistent" && page.rows.length > 0) await this.#addTtls(name, page.rows);
    return page;
  }

  async #addTtls(name, rows) {
    const [ttls] = await this.#run(["HPTTL", name, "FIELDS", rows.length, ...rows.map(row => row.id)]);
    rows.forEach((row, i) => row.ttlMs = ttls[i] < 0 ? null : ttls[i]);
  }

  // Runs `writes` if `read` replies with `expected`, and throws a Conflict otherwise.
  async #writeIf(name, read, expected, writes) {
    if (!read) return this.#run(["MULTI"], ...writes, ["EXEC"]);
    if (this.mode === "data" && !this.#isStrong(name)) return this.#checkThenWrite(read, expected, writes);
    const [found] = await this.#run(["EVAL", COMPARE_AND_SET, 1, name, expected === null ? 0 : 1, expected ?? "",
      ...[read, ...writes].flatMap(words => [words.length, ...words])]);
    if (found.length > 0) throw new Conflict(fromJson(found[0]));
  }

  // The mode data has no compare-and-set. The transaction reads again, so that a value which arrives between the check
  // and the write is shown to the user instead of being lost.
  async #checkThenWrite(read, expected, writes) {
    const current = fromJson((await this.#run(read))[0]);
    if (!equal(current, expected)) throw new Conflict(current);
    const replaced = fromJson((await this.#run(["MULTI"], read, ...writes, ["EXEC"])).at(-1)[0]);
    if (!equal(replaced, expected)) throw new Conflict(replaced, true);
  }

  async create({ name, type }, row, seconds) {
    const writes = [...COMMANDS[type].put(name, row), ...seconds ? [["EXPIRE", name, seconds]] : []];
    await this.#writeIf(name, ["EXISTS", name], fromText("0"), writes).catch(error => {
      if (!(error instanceof Conflict)) throw error;
      throw error.wasReplaced ? new Error("The key was written, but another client created it at the same moment.")
        : keyExists();
    });
  }

  put({ name, type }, row, expected) {
    const { get, put } = COMMANDS[type];
    return this.#writeIf(name, get?.(name, row), expected, put(name, row, this.mode));
  }

  remove({ name, type }, row) {
    return this.#writeIf(name, COMMANDS[type].get?.(name, row), row.value, COMMANDS[type].remove(name, row));
  }

  async expire({ name }, seconds) {
    const [, exists] = await this.#run(seconds ? ["EXPIRE", name, seconds] : ["PERSIST", name], ["EXISTS", name]);
    if (!exists) throw keyIsGone();
  }

  delete({ name }) {
    return this.#run(["DEL", name]);
  }
}
