// This view lists the locks that are held, and can release one.
import { getJson, getLines, pathOf, request } from "./api.js";
import { fromEscaped, fromJson, preview, toEscaped } from "./bytes.js";
import { confirmAction } from "./dialog.js";
import { fill, h } from "./dom.js";
import { session } from "./session.js";
import { button, card, empty, failure, table, textInput, toast } from "./widgets.js";

export const LOCKS_KEYSPACE = "datacake.locks";
const SHOWN_MAX = 100;

// A lock can be released between the listing and the read of its holder.
async function readLocks(prefix) {
  const lines = await getLines(pathOf("registers", LOCKS_KEYSPACE), { prefix, limit: SHOWN_MAX });
  const locks = await Promise.all(lines.map(({ key }) => getJson(pathOf("locks", fromJson(key)), { accept: [404] })));
  return { locks: locks.filter(lock => !lock.error), hasMore: lines.length === SHOWN_MAX };
}

// The token makes the request fail if another client has acquired the lock since the list was read.
async function releaseLock({ lock, token }) {
  const isReleased = await confirmAction({
    title: "Release this lock?", action: "Release",
    text: [h("code", preview(fromJson(lock))), "The holder is not notified, and may continue its work while another " +
      "client acquires the lock. Release a lock only if its holder has stopped or uses fencing tokens."],
    run: () => request("DELETE", pathOf("locks", fromJson(lock)), { query: { token } }),
  });
  if (isReleased) toast("The lock was released.");
}

export function showLocks(root) {
  const search = textInput({ type: "search", "aria-label": "Name prefix", placeholder: "Name prefix",
    value: session.prefixes[0] && toEscaped(session.prefixes[0]) });
  const list = h("div.stack");
  const columns = [
    ["Lock", ({ lock }) => h("code", preview(fromJson(lock)))],
    ["Holder", ({ holder }) => h("code", preview(fromJson(holder)))],
    ["Fencing token", ({ token }) => h("code", token)],
    ["", lock => session.write && button("Release", () => releaseLock(lock).then(load),
      { kind: "risky", label: `Release ${preview(fromJson(lock.lock))}` })],
  ];
  const lockList = ({ locks, hasMore }) => [
    locks.length > 0 ? table(columns, locks) : empty("No locks are held", search.value && "Try a shorter prefix."),
    hasMore && h("p.muted", `Only the first ${SHOWN_MAX} locks are shown. Enter a prefix to find others.`),
  ];
  const load = async () => fill(list, await readLocks(fromEscaped(search.value)).then(lockList, failure));
  const onsubmit = event => {
    event.preventDefault();
    load();
  };
  const form = h("form.toolbar", { role: "search", onsubmit }, search, h("button.button", "Refresh"));
  fill(root, card("Held locks", form, list));
  load();
}
