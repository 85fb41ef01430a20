// This view lists the nodes. An admin can remove a node that is down, and verify the data of this node.
import { request } from "./api.js";
import { fromJson, preview } from "./bytes.js";
import { confirmAction } from "./dialog.js";
import { fill, h, patch } from "./dom.js";
import { count, duration, plural, size } from "./format.js";
import { cluster, watchCluster } from "./monitor.js";
import { session } from "./session.js";
import { badge, button, card, failure, notice, table, toast, usageBar } from "./widgets.js";

const VERIFY_TIMEOUT_MS = 24 * 3600_000;

// Gossip forgets a dead member after a while, but the node remains a replica until an admin removes it.
export function listNodes() {
  const { status: { members, peers }, diagnosis } = cluster;
  const withId = (list, id) => list.find(item => item.id === id);
  const ids = new Set([...members, ...peers.filter(peer => peer.replica)].map(node => node.id));
  return [...ids].sort((a, b) => a - b).map(id => ({
    id, status: "dead", ...withId(members, id), peer: withId(peers, id), usage: withId(diagnosis.nodes, id) ?? {},
  }));
}

const isDown = node => node.status === "dead" || node.status === "left";

export function nodeState(node) {
  if (cluster.isStale) return { text: "Unknown", tone: "neutral" };
  if (isDown(node) && node.peer?.replica) return { text: "Down", tone: "critical" };
  if (isDown(node)) return { text: "Removed", tone: "neutral" };
  if (node.status === "suspect" || node.usage.report === "failed") return { text: "Unresponsive", tone: "warning" };
  return node.degraded ? { text: "Flapping", tone: "warning" } : { text: "Up", tone: "ok" };
}

function nameOf({ id, self, http }) {
  if (self) return [h("strong", `Node ${id}`), h("p.muted", "This node")];
  if (!http) return `Node ${id}`;
  return h("a", { href: `${http.startsWith("https://") ? "" : "http://"}${http}/` }, `Node ${id}`);
}

function replicationOf(node) {
  const { peer } = node;
  if (node.self) return cluster.status.store.joined ? "–" : "Joining";
  if (!peer?.replica) return "Not a replica";
  if (nodeState(node).text !== "Up") {
    return peer.last_heard_ms_ago === null ? "No contact yet" : `Last seen ${duration(peer.last_heard_ms_ago)} ago`;
  }
  return peer.lag_ms < 1000 ? "In sync"
    : [`${duration(peer.lag_ms)} of lag`, h("p.muted", `${plural(peer.queued_writes, "write")} queued`)];
}

const usageOf = (used, total, label) =>
  total > 0 ? [`${size(used)} of ${size(total)}`, usageBar(used, total, label)] : size(used);

async function removeNode(id) {
  const isRemoved = await confirmAction({
    title: `Remove node ${id}?`, action: "Remove node", phrase: String(id),
    text: [`Node ${id} will no longer count toward quorums. Writes that reached only that node may be lost.`,
      "Never remove a node that may still be running behind a network partition. If the two sides remove each other, " +
      "both accept writes (split brain)."],
    run: () => request("DELETE", `members/${id}`),
  });
  if (isRemoved) toast(`Node ${id} was removed.`);
}

const COLUMNS = [
  ["Node", nameOf],
  ["Status", node => badge(nodeState(node).text, nodeState(node).tone)],
  ["Address", node => [h("code", node.address ?? "–"), h("p.muted", node.data_center)]],
  ["Version", node => node.version ?? "–"],
  ["Replication", replicationOf],
  ["Memory", ({ usage }) => usageOf(usage.memory_bytes, usage.memory_limit_bytes, "Memory in use")],
  ["Disk", ({ usage }) =>
    usageOf(usage.disk_total_bytes - usage.disk_free_bytes, usage.disk_total_bytes, "Disk in use")],
  ["", node => session.admin && nodeState(node).text === "Down" &&
    button("Remove", () => removeNode(node.id), { kind: "risky", label: `Remove node ${node.id}` })],
];

function verifyReport(report) {
  const checked = `Checked ${plural(report.documents, "document")} in ${plural(report.keyspaces, "keyspace")}, ` +
    `and compared them with ${plural(report.replicas, "other replica")}.`;
  const found = report.missing + report.strange + report.wrong + report.different + report.damaged;
  const skipped = report.not_compared > 0 && ` ${count(report.not_compared)} could not be compared; verify again.`;
  if (found === 0) return notice(skipped ? "warning" : "ok", `No damage was found. ${checked}`, skipped);
  return [
    notice("warning", `Damage was found, and ${plural(report.healed, "document")} repaired. ${checked}`, skipped),
    table([
      ["Keyspace", damage => damage.keyspace],
      ["Key", damage => h("code", preview(fromJson(damage.key)))],
      ["Damage", damage => [damage.kind, h("p.muted", damage.why)]],
      ["Result", damage => damage.healed ? badge("Repaired", "ok") : badge("Not repaired", "critical")],
    ], report.damage),
  ];
}

function verifyCard() {
  const result = h("div.stack", h("p.muted",
    "Verification reads all documents of this node, compares them with the other replicas, and repairs any damage."));
  async function verify() {
    const isConfirmed = await confirmAction({
      title: "Verify this node?", action: "Verify", kind: "primary", run() {},
      text: "The node keeps serving requests, but reads all of its data. On a large node, this adds load for minutes.",
    });
    if (!isConfirmed) return;
    fill(result, notice("info", "Verifying…"));
    fill(result, await request("POST", "verify", { timeoutMs: VERIFY_TIMEOUT_MS })
      .then(response => verifyReport(response.json()), failure));
  }
  return card("Data integrity", button("Verify this node", verify), result);
}

export function showNodes(root, { signal }) {
  const list = h("div.live");
  fill(root, list, session.admin && verifyCard());
  watchCluster(() => patch(list, cluster.status && card("Members", null, table(COLUMNS, listNodes()))), signal);
}
