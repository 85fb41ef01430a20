// Polls the node for its status, diagnosis and metrics, and keeps the recent history for the charts.
import { getJson, request } from "./api.js";
import { clockTime, sentence } from "./format.js";
import { Metrics } from "./metrics.js";
import { maySeeStatus, session, signIn } from "./session.js";

const INTERVAL_MS = 2000;
const HISTORY_MS = 300_000;
const WINDOW_READINGS = 5; // Percentiles cover this many intervals, because one interval may have few requests.
const POLL = { timeoutMs: 5000 }; // A hung node keeps its connections open, so only a timeout detects it.

// `health` is {tone, title, summary}. While `isStale` is true, the other members are from the last successful poll.
export const cluster = {
  health: { tone: "neutral", title: "Connecting", summary: "" },
  isStale: false, updatedAt: null, status: null, diagnosis: null, metrics: null, history: [],
};

const updates = new EventTarget();
let readings = [];

// Calls `listener` now and after every poll, until the signal aborts.
export function watchCluster(listener, signal) {
  updates.addEventListener("update", listener, { signal });
  listener();
}

function recordMetrics(text) {
  const now = cluster.metrics = new Metrics(text, performance.now() / 1000), last = readings.at(-1);
  const p99 = name => now.quantile(readings[0], `${name}_duration_seconds`, 0.99);
  if (last) {
    cluster.history.push({
      at: Date.now(),
      redisRate: now.rate(last, "redis_commands_total"),
      httpRate: now.rate(last, "http_answers_total"),
      redisErrors: now.rate(last, "redis_errors_total"),
      httpErrors: now.rate(last, "http_answers_total", /"5\d\d"/),
      redisLatency: p99("redis_command"),
      httpLatency: p99("http_request"),
      commitLatency: p99("commit"),
      memory: now.sum("process_resident_memory_bytes"),
    });
  }
  readings = [...readings, now].slice(-WINDOW_READINGS);
  cluster.history = cluster.history.filter(point => point.at > Date.now() - HISTORY_MS);
}

async function pollCluster() {
  const [status, diagnosis, metrics] =
    await Promise.all([getJson("status", POLL), getJson("diagnosis", POLL), request("GET", "metrics", POLL)]);
  Object.assign(cluster, { status, diagnosis });
  recordMetrics(metrics.text());
  // The node reuses a diagnosis for a moment, so the status can know of a failure first.
  if (diagnosis.status === "ok" && !status.ready) {
    return { tone: "critical", title: status.serving ? "Not ready" : "Not serving", summary: sentence(status.not_ready) };
  }
  const title = { ok: "Healthy", warning: "Degraded", critical: "Critical" }[diagnosis.status];
  return { tone: diagnosis.status, title, summary: diagnosis.summary };
}

// A user who is restricted to some keys may not see the cluster, but anyone may ask whether the node is ready.
async function pollReadiness() {
  const [readiness] = await Promise.all([getJson("readyz", { ...POLL, accept: [503] }), getJson("session", POLL)]);
  return readiness.error ? { tone: "critical", title: "Not ready", summary: sentence(readiness.error.message) }
    : { tone: "neutral", title: "Connected", summary: "This node is ready." };
}

function healthAfter(error) {
  const age = cluster.updatedAt ? ` The data on this page is from ${clockTime(cluster.updatedAt)}.` : "";
  return error.status === 0
    ? { tone: "critical", title: "No connection", summary: `This node does not respond.${age}` }
    : { tone: "critical", title: "Health unknown", summary: error.message + age };
}

export async function runMonitor() {
  for (;;) {
    const error = await (maySeeStatus() ? pollCluster() : pollReadiness()).then(
      health => void Object.assign(cluster, { health, isStale: false, updatedAt: Date.now() }), thrown => thrown);
    if (error) {
      Object.assign(cluster, { health: healthAfter(error), isStale: true });
      cluster.history = [...cluster.history.filter(point => point.at > Date.now() - HISTORY_MS), { at: Date.now() }];
      readings = [];
    }
    updates.dispatchEvent(new Event("update"));
    if (error?.status === 401) {
      const before = session.user;
      await signIn();
      if (session.user !== before) location.reload();
    } else {
      await new Promise(resolve => setTimeout(resolve, INTERVAL_MS));
    }
  }
}
