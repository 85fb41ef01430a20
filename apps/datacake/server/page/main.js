// The web UI starts here. This module draws the frame, and shows the view that the URL fragment names.
//
//   Views        overview.js, nodes.js, groups.js, shards.js, keys.js (with key-*.js), locks.js, slowlog.js
//   Cluster      monitor.js polls the node, metrics.js parses its metrics, session.js signs in
//   Stored data  source.js defines what redis-source.js and keyspace-source.js provide; redis.js runs commands
//   Shared       api.js, bytes.js, bytes-field.js, chart.js, dialog.js, dom.js, format.js, widgets.js
//
// A view is a function (root, {signal, params}). The signal aborts when the user leaves the view.
import { hasCredentials } from "./api.js";
import { fill, h, patch } from "./dom.js";
import { showGroups } from "./groups.js";
import { showKeys } from "./keys.js";
import { LOCKS_KEYSPACE, showLocks } from "./locks.js";
import { cluster, runMonitor, watchCluster } from "./monitor.js";
import { showNodes } from "./nodes.js";
import { showOverview } from "./overview.js";
import { maySeeStatus, mayUseKeyspace, session, signOut, startSession } from "./session.js";
import { showShards } from "./shards.js";
import { showSlowLog } from "./slowlog.js";
import { button, failure, icon } from "./widgets.js";

const VIEWS = [
  { id: "overview", title: "Overview", show: showOverview, isAllowed: maySeeStatus },
  { id: "nodes", title: "Nodes", show: showNodes, isAllowed: maySeeStatus },
  { id: "groups", title: "Groups", show: showGroups, isAllowed: maySeeStatus },
  { id: "shards", title: "Shards", show: showShards, isAllowed: maySeeStatus },
  { id: "keys", title: "Keys", show: showKeys, isAllowed: () => true },
  { id: "locks", title: "Locks", show: showLocks, isAllowed: () => mayUseKeyspace(LOCKS_KEYSPACE) },
  { id: "slowlog", title: "Slow log", show: showSlowLog, isAllowed: () => session.admin },
];

const byId = id => document.getElementById(id);
let currentView, leaveView;

function drawHealth() {
  const { health: { tone, title, summary }, status, isStale } = cluster;
  const isOverview = currentView.id === "overview", isProblem = tone === "warning" || tone === "critical";
  document.title = `${isProblem ? `${title} · ` : ""}${currentView.title} · Datacake`;
  document.body.classList.toggle("stale", isStale);
  patch(byId("health"), h(`div.health.${tone}.${isOverview ? "large" : "small"}`, icon(tone),
    h("div", h("strong", title), " ", h("span", summary)),
    isProblem && !isOverview && maySeeStatus() && h("a", { href: "#overview" }, "Details")));
  const node = status?.node;
  patch(byId("place"), node && `Cluster ${node.cluster_id} · node ${node.id} · version ${node.version}`);
}

function drawAccount() {
  const role = session.admin ? "Admin" : session.write ? "Read and write" : "Read-only";
  fill(byId("account"), hasCredentials()
    ? [h("div", h("strong", session.user ?? "Token"), h("span.muted", role)), button("Sign out", signOut)]
    : h("span.muted", "Authentication is off"));
}

function navigate() {
  const [id, query] = location.hash.slice(1).split("?");
  const views = VIEWS.filter(view => view.isAllowed()), root = h("div.stack");
  currentView = views.find(view => view.id === id) ?? views[0];
  leaveView?.abort();
  leaveView = new AbortController();
  patch(byId("navigation"), views.map(view =>
    h("a", { href: `#${view.id}`, "aria-current": view === currentView && "page" }, icon(view.id), view.title)));
  fill(byId("title"), currentView.title);
  fill(byId("view"), root);
  watchCluster(drawHealth, leaveView.signal);
  currentView.show(root, { signal: leaveView.signal, params: new URLSearchParams(query) });
}

byId("skip").onclick = () => byId("main").focus();
try {
  await startSession();
  drawAccount();
  addEventListener("hashchange", navigate);
  navigate();
  runMonitor();
} catch (error) {
  fill(byId("view"), h("div.stack", failure(error), h("div", button("Reload", () => location.reload()))));
}
