// A *source* is a place that holds keys: a Redis database (redis-source.js) or a keyspace (keyspace-source.js).
//
// A *key* is {name, type, ttlMs}, and its content is a list of *rows* {id, value, ttlMs}. A string has one row without
// an ID, and a hash has one row per field. Names, IDs and values are bytes. A source has these members:
//
//   id, label, types, searchHint   The ID for URLs, the name for people, the types of its keys, a placeholder.
//   scan(search, type, cursor)     Resolves to {keys, cursor}. The cursor is null at the start and after the end.
//   describe(key)                  Resolves to the key with its current TTL and, if known, its `length`; or to null.
//   rows(key, cursor)              Resolves to {rows, cursor}.
//   create(key, row, seconds)      Creates a key that does not exist yet. `seconds` is the TTL, or null.
//   put(key, row, expected)        Writes a row if its value is still `expected`, which is null for a new row.
//   remove(key, row)               Deletes a row if it still has its value.
//   expire(key, seconds)           Sets or removes the TTL.
//   delete(key)                    Deletes the key.

export const PAGE_SIZE = 100;
export const EDITABLE_BYTES_MAX = 256 * 1024; // A longer value is shown in part, and is read-only.

// `id` and `value` are the headings of a row's parts. If `hasOwnIds` is true, the server chooses the ID of a new row.
export const TYPES = {
  string: { value: "Value" },
  hash: { row: "field", id: "Field", value: "Value" },
  list: { row: "item", id: "Index", value: "Value", hasOwnIds: true },
  set: { row: "member", id: "Member" },
  zset: { row: "member", id: "Member", value: "Score", isNumeric: true },
  stream: { row: "entry", rows: "entries", id: "ID", value: "Fields", hasOwnIds: true, isAppendOnly: true,
    placeholder: '{"field": "value"}' },
  document: { value: "Value" },
  map: { row: "field", id: "Field", value: "Value" },
  counter: { value: "Value", isNumeric: true },
  register: { value: "Value" },
};

// Another client has changed a row since the user read it. `current` is that client's value, or null after a delete.
// If `wasReplaced` is true, the change arrived too late to be noticed before the write.
export class Conflict extends Error {
  constructor(current, wasReplaced = false) {
    super("Someone else has changed this value since you loaded it. Refresh the key and try again.");
    Object.assign(this, { current, wasReplaced });
  }
}

export const keyExists = () => new Error("A key with this name already exists. Choose another name.");
export const keyIsGone = () => new Error("The key no longer exists.");
