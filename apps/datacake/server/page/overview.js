// The overview shows what is wrong and why, the key numbers, and the recent traffic of this node.
import { chart } from "./chart.js";
import { h, patch } from "./dom.js";
import { clockTime, count, latency, plural, rate, sentence, size } from "./format.js";
import { cluster, watchCluster } from "./monitor.js";
import { listNodes, nodeState } from "./nodes.js";
import { session } from "./session.js";
import { badge, card, empty, usageBar } from "./widgets.js";

// An action that recommends a command ends with a colon and that command.
function finding({ severity, message, action }) {
  const [advice, command] = action.split(/(?<=: )(?=datacake )/, 2);
  return h("li", badge(severity, severity === "advice" ? "info" : severity),
    h("div", h("strong", message), h("p.muted", advice, command && h("code", action.slice(advice.length)))));
}

const tile = (title, value, detail, extra) =>
  h("section.card.tile", h("h2", title), h("div.figure", value), h("p.muted", detail), extra);

function nodesTile() {
  const nodes = listNodes().filter(node => nodeState(node).text !== "Removed");
  const up = nodes.filter(node => nodeState(node).text === "Up").length;
  return tile("Nodes up", cluster.isStale ? "–" : `${up} of ${nodes.length}`,
    plural(cluster.status.cluster.data_centers, "data center"),
    h("div.chips", nodes.map(node => {
      const { text, tone } = nodeState(node);
      return h(`a.badge.${tone}`, { href: "#nodes", "aria-label": `Node ${node.id}: ${text}` },
        text === "Up" ? node.id : `${node.id} ${text.toLowerCase()}`);
    })));
}

function dataTile({ metrics, status }) {
  const hasConsistent = session.databases.some(database => database.mode === "consistent");
  const { live, keyspaces } = status.store, keys = metrics.sum("redis_consistent_keys");
  const bytes = metrics.sum("data_size_bytes"), files = bytes > 0 && h("p.muted", `${size(bytes)} on disk`);
  return hasConsistent ? tile("Consistent keys", count(keys), `and ${plural(live, "document")}`, files)
    : tile("Documents", count(live), `in ${plural(keyspaces, "keyspace")}`, files);
}

function resourceTiles({ metrics }) {
  const memory = metrics.sum("process_resident_memory_bytes"), limit = metrics.sum("memory_limit_bytes");
  const disk = metrics.sum("disk_size_bytes"), free = metrics.sum("disk_available_bytes");
  return [
    tile("Memory", size(memory), `of ${size(limit)}`, limit > 0 && usageBar(memory, limit, "Memory in use")),
    disk > 0 ? tile("Disk free", size(free), `of ${size(disk)}`, usageBar(disk - free, disk, "Disk in use"))
      : tile("Disk free", "–", "This node has no data directory."),
  ];
}

function charts({ history }) {
  const series = (...pairs) => pairs.filter(([label]) => label !== "Redis" || session.databases.length > 0);
  return h("div.charts",
    chart("Requests", history, series(["HTTP", "httpRate"], ["Redis", "redisRate"]), rate),
    chart("Latency (p99)", history,
      series(["HTTP", "httpLatency"], ["Redis", "redisLatency"], ["Commit", "commitLatency"]), latency, 1e-3),
    chart("Errors", history, series(["HTTP 5xx", "httpErrors"], ["Redis", "redisErrors"]), rate),
    chart("Memory", history, [["Resident", "memory"]], size, history.at(-1)?.memory > 2 ** 29 ? 2 ** 30 : 2 ** 20));
}

const events = ({ status }) => card("Recent events", null, status.events.length === 0 ? empty("No events yet")
  : h("ol.events", { tabindex: 0, "aria-label": "Recent events" }, status.events.toReversed().map(event =>
    h("li", h("time.muted", clockTime(event.unix_ms)), h("span", sentence(event.text))))));

function overview() {
  const { findings } = cluster.diagnosis;
  const problems = findings.filter(({ severity }) => severity !== "advice");
  const advice = findings.filter(({ severity }) => severity === "advice");
  return [
    h("div", problems.length > 0 && card("What to do", null, h("ul.findings", problems.map(finding)))),
    h("div.tiles", nodesTile(), dataTile(cluster), resourceTiles(cluster)),
    charts(cluster),
    h("div", advice.length > 0 && h("details.card", h("summary", plural(advice.length, "recommendation")),
      h("ul.findings", advice.map(finding)))),
    events(cluster),
  ];
}

export function showOverview(root, { signal }) {
  root.classList.add("live");
  watchCluster(() => patch(root, cluster.status && overview()), signal);
}
