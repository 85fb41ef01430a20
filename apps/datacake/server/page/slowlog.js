// This view shows the slow log of this node's Redis port.
import { fromJson, preview } from "./bytes.js";
import { confirmAction } from "./dialog.js";
import { fill, h } from "./dom.js";
import { dateTime, latency } from "./format.js";
import { runCommands } from "./redis.js";
import { session } from "./session.js";
import { button, card, empty, failure, table } from "./widgets.js";

const ENTRIES_MAX = 500;

const COLUMNS = [
  ["Time", ([, seconds]) => h("time", dateTime(seconds * 1000))],
  ["Duration", ([, , microseconds]) => h("strong.unbroken", latency(microseconds / 1e6))],
  ["Command", ([, , , words]) => h("code", words.map(word => preview(fromJson(word), 130)).join(" "))],
  ["Client", ([, , , , address, name]) => [h("span.unbroken", address === "-" ? "HTTP" : address), h("p.muted", name)]],
];

function entryList([entries, [, threshold]]) {
  const rule = threshold < 0 ? "The slow log is off. Turn it on with CONFIG SET slowlog-log-slower-than."
    : `This node logs the Redis commands that run for more than ${latency(threshold / 1e6)}.`;
  return entries.length === 0 ? empty("No slow commands", rule) : [h("p.muted", rule), table(COLUMNS, entries)];
}

export function showSlowLog(root) {
  if (session.databases.length === 0) {
    return fill(root, card("Slow commands", null, empty("No Redis port", "Start the node with --redis to enable it.")));
  }
  const list = h("div.stack"), run = (...commands) => runCommands(session.databases[0].number, ...commands);
  const load = async () => fill(list,
    await run(["SLOWLOG", "GET", ENTRIES_MAX], ["CONFIG", "GET", "slowlog-log-slower-than"]).then(entryList, failure));
  const clear = () => confirmAction({
    title: "Clear the slow log?", text: "All entries of this node will be deleted.", action: "Clear",
    run: () => run(["SLOWLOG", "RESET"]),
  }).then(load);
  fill(root, card("Slow commands", [button("Refresh", load), button("Clear", clear, { kind: "risky" })], list));
  load();
}
