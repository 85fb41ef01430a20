// Reads the Prometheus text of GET /metrics, and derives rates and percentiles from two readings.

export class Metrics {
  #samples = new Map(); // Each name maps to an array of [labels, value].

  constructor(text, seconds) {
    this.seconds = seconds;
    for (const [, name, labels = "", value] of text.matchAll(/^(?:datacake_)?(\w+)(\{.*\})? (\S+)$/gm)) {
      if (!this.#samples.has(name)) this.#samples.set(name, []);
      this.#samples.get(name).push([labels, Number(value)]);
    }
  }

  // Adds up the samples whose labels match. Returns NaN if the node does not have the metric.
  sum(name, pattern = /^/) {
    const matches = this.#samples.get(name)?.filter(([labels]) => pattern.test(labels));
    return matches?.reduce((sum, [, value]) => sum + value, 0) ?? NaN;
  }

  // Returns the increase per second since an earlier reading, or NaN if the node has restarted.
  rate(earlier, name, pattern) {
    const increase = this.sum(name, pattern) - earlier.sum(name, pattern);
    return increase < 0 ? NaN : increase / (this.seconds - earlier.seconds);
  }

  #buckets(name) {
    const buckets = new Map();
    for (const [labels, value] of this.#samples.get(`${name}_bucket`) ?? []) {
      const bound = Number(labels.match(/le="([^"]+)"/)[1].replace("+Inf", "Infinity"));
      buckets.set(bound, (buckets.get(bound) ?? 0) + value);
    }
    return buckets;
  }

  // Estimates a quantile of the observations since an earlier reading. Like histogram_quantile in Prometheus, the
  // estimate assumes that the observations in a bucket are evenly spread.
  quantile(earlier, name, fraction) {
    const before = earlier.#buckets(name);
    const counts = [...this.#buckets(name)].map(([bound, total]) => [bound, total - (before.get(bound) ?? 0)]);
    const rank = fraction * counts.at(-1)?.[1];
    if (!(rank > 0)) return NaN;
    const at = counts.findIndex(([, total]) => total >= rank);
    const [low, below] = counts[at - 1] ?? [0, 0], [high, total] = counts[at];
    return high === Infinity ? low : low + (high - low) * (rank - below) / (total - below);
  }
}
