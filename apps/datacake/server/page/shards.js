// This view shows which shard owns each bucket of the sharded databases, and lists the shards of the databases with their
// moves. It summarizes each keyspace by node, and lists only those of its shards that move or have a problem.
import { getJson, request } from "./api.js";
import { fill, h, patch } from "./dom.js";
import { count, duration, plural, sentence, size } from "./format.js";
import { cluster, watchCluster } from "./monitor.js";
import { session } from "./session.js";
import { badge, button, card, empty, failure, table, toast } from "./widgets.js";

const BUCKETS = 1024, SLOTS_PER_BUCKET = 16, ROW_BUCKETS = 128, OLD_LOCK_MS = 10_000;

// A shard keeps its color when others come and go. The hues leave out red, which means a failure.
const colorOf = number => number === 0 ? "#8b93a5" : `hsl(${35 + (number * 178 + 8) % 288} 58% 56%)`;
const nameOf = number => number === 0 ? "Home group" : `Shard ${number}`;

// Returns the outline of a range of buckets, which may continue over several rows.
function outline(first, last) {
  let path = "";
  for (let at = first, end; at <= last; at = end) {
    end = Math.min(last + 1, at - at % ROW_BUCKETS + ROW_BUCKETS);
    path += `M${at % ROW_BUCKETS} ${Math.floor(at / ROW_BUCKETS)}h${end - at}v.88h${at - end}z`;
  }
  return path;
}

function databaseMap({ number, returning, ranges }, shards) {
  const isServed = owner => shards.some(shard => shard.number === owner && shard.leader !== 0);
  return card(`Database ${number}`, returning && badge("Returning to the home group", "info"),
    h("svg.buckets", {
      viewBox: `0 0 ${ROW_BUCKETS} ${BUCKETS / ROW_BUCKETS}`, preserveAspectRatio: "none", role: "img",
      "aria-label": `The owners of the ${count(BUCKETS)} buckets of database ${number}`,
    }, ranges.map(([first, last, owner]) =>
      h("path", { d: outline(first, last), fill: colorOf(owner), opacity: isServed(owner) ? 1 : .2 },
        h("title", `${nameOf(owner)}: slots ${first * SLOTS_PER_BUCKET} to ${(last + 1) * SLOTS_PER_BUCKET - 1}`)))));
}

function statusOf({ leader, leaving, move, oldest_lock_ms }) {
  return [
    leader === 0 ? badge("No leader", "critical") : move?.blocked_by ? badge("Blocked", "warning")
      : leaving ? badge("Leaving", "info") : move ? badge("Moving", "info") : badge("Serving", "ok"),
    move && h("p.muted", move.blocked_by ? sentence(`cannot move to shard ${move.target}, because ${move.blocked_by}`)
      : `${plural(move.buckets, "bucket")} to ${nameOf(move.target).toLowerCase()}`),
    oldest_lock_ms > OLD_LOCK_MS && h("p.problem", `A transaction has held a lock for ${duration(oldest_lock_ms)}.`),
  ];
}

const COLUMNS = [
  ["Shard", ({ number }) => h("div.chips.unbroken",
    h("svg.swatch", { viewBox: "0 0 1 1", "aria-hidden": "true" },
      h("path", { d: "M0 0h1v1H0z", fill: colorOf(number) })),
    h("strong", nameOf(number)))],
  ["Status", statusOf],
  ["Leader", shard => shard.leader === 0 ? "–" : `Node ${shard.leader}`],
  ["Replicas", shard => shard.number === 0 ? "The voters"
    : h("div.chips", shard.replicas.map(id => badge(`Node ${id}`)))],
  ["Buckets", shard => count(shard.buckets)],
  ["Keys", shard => shard.leader === 0 ? "–" : count(shard.keys)],
  ["Size", shard => shard.leader === 0 ? "–" : size(shard.bytes)],
];

const STATES = {
  healthy: ["Healthy", "ok"], under_replicated: ["Under-replicated", "warning"],
  unavailable: ["Unavailable", "critical"], loading: ["Loading", "critical"], lost: ["Lost", "critical"],
};

const KEYSPACE_COLUMNS = [
  ["Shard", ({ number }) => h("strong", `Shard ${number}`)],
  ["Status", ({ state, incoming, bytes, copied_bytes }) => [badge(...STATES[state]), incoming.length > 0 &&
    h("p.muted", `Copying to node ${incoming.join(", ")}: ${size(copied_bytes)} of ${size(bytes)}`)]],
  ["Replicas", ({ replicas, missing }) =>
    h("div.chips", replicas.map(id => badge(`Node ${id}`, missing.includes(id) ? "critical" : undefined)))],
  ["Documents", ({ documents, replicas, missing }) => missing.length === replicas.length ? "–" : count(documents)],
];

const sumOf = (shards, member) => shards.reduce((sum, shard) => sum + shard[member], 0);

function shareOf(node, shards) {
  const having = role => shards.filter(shard => shard[role].includes(node.id));
  return { ...node, held: having("replicas"), arriving: having("incoming"), erasing: having("former") };
}

const nodeStatus = ({ responded, leaving, full, lacks_room, failing_service }) =>
  !responded ? badge("No response", "critical")
  : leaving ? badge("Leaving", "info") : full || lacks_room ? badge("Disk too full", "warning")
  : failing_service ? badge("Service fails", "warning") : badge("Up", "ok");

function nodeMoves({ arriving, erasing }) {
  if (arriving.length + erasing.length === 0) return "–";
  const progress = `${size(sumOf(arriving, "copied_bytes"))} of ${size(sumOf(arriving, "bytes"))}`;
  return [arriving.length > 0 && h("p", `Copying ${plural(arriving.length, "shard")}: ${progress}`),
    erasing.length > 0 && h("p", `Erasing ${plural(erasing.length, "shard")}`)];
}

const NODE_COLUMNS = [
  ["Node", ({ id }) => h("strong", `Node ${id}`)],
  ["Status", nodeStatus],
  ["Shards", ({ held }) => count(held.length)],
  ["Documents", ({ held }) => count(sumOf(held, "documents"))],
  ["Size", ({ held }) => size(sumOf(held, "bytes"))],
  ["Moves", nodeMoves],
];

function keyspaceCard({ name, documents, replicas, data_centers, resizing, deleted, shards }, nodes) {
  if (deleted) {
    return card(`Keyspace ${name}`, badge("Deleted", "info"),
      empty("The name is still reserved", "Every node must first erase its copies, or be removed."));
  }
  const counts = Object.entries(data_centers).map(([center, number]) => `${number} in ${center}`).join(", ");
  const notable = shards.filter(({ state, incoming }) => state !== "healthy" || incoming.length > 0);
  return card(`Keyspace ${name}`, [
    resizing && badge("Changing replicas", "info"), badge(plural(shards.length, "shard")),
    badge(plural(replicas, "replica") + (counts && ` (${counts})`)), badge(plural(documents, "document")),
  ], table(NODE_COLUMNS, nodes.map(node => shareOf(node, shards))),
  notable.length > 0 && table(KEYSPACE_COLUMNS, notable));
}

const togglePause = paused => request("POST", `cluster/shards/${paused ? "resume" : "pause"}`)
  .then(() => toast(paused ? "The moves were resumed." : "The moves were paused."), error => toast(error.message));

function layout({ paused, misplaced_buckets, unserved_buckets, databases, shards, store }) {
  const keyspaces = store.keyspaces.map(keyspace => keyspaceCard(keyspace, store.nodes));
  const pause = [paused && badge("Paused", "warning"),
    session.admin && button(paused ? "Resume moves" : "Pause moves", () => togglePause(paused))];
  if (databases.length === 0 && keyspaces.length > 0) return [card("Moves", pause), keyspaces];
  if (databases.length === 0) {
    return card("Shards", null,
      empty("No sharded databases", "To shard database 0, run: datacake config set db.0 consistent,sharded"));
  }
  const balance = misplaced_buckets > 0 ? badge(`${plural(misplaced_buckets, "bucket")} to move`, "info")
    : unserved_buckets === 0 && badge("Balanced", "ok");
  return [
    databases.map(database => databaseMap(database, shards)),
    card("Shards", [balance, pause], table(COLUMNS, shards)),
    keyspaces,
  ];
}

export function showShards(root, { signal }) {
  const content = h("div.stack");
  let isLoading = false;
  root.classList.add("live");
  fill(root, content);
  watchCluster(async () => {
    if (isLoading || cluster.isStale) return;
    isLoading = true;
    patch(content, await getJson("cluster/shards", { timeoutMs: 10_000 }).then(layout, failure));
    isLoading = false;
  }, signal);
}
