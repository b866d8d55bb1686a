// Rates and latencies, from the counters in successive responses.
import { byteRate, latency, percent, rate } from "../format.js";
import { html } from "../html.js";
import { LineChart } from "../parts/line-chart.js";

const [SPAN_MS_MIN, SPAN_MS_MAX] = [60_000, 300_000];
/** Longest time between two samples that a line joins. */
const GAP_MS = 15_000;
/** Number of samples over which a percentile is taken. */
const PERCENTILE_SAMPLES = 5;

/** @typedef {[before: Member, after: Member]} Pair */

/** @type {Cluster[]} */
let samples = [];

/** Keeps a response for the charts, also while another view is open. @param {Cluster} cluster */
export function record(cluster) {
  const { unix_ms: now, cluster_id } = cluster;
  samples = [...samples.filter((old) => old.cluster_id === cluster_id && old.unix_ms < now && old.unix_ms >= now - SPAN_MS_MAX), cluster];
  return samples;
}

/** Returns the time until the next sample. A line of rates needs three, so the first ones follow quickly. */
export const sampleMs = () => ([1, 2].includes(samples.length) ? 400 : 2000);

/** Returns the increase of a counter, or nothing after a restart. @param {Pair} pair @param {Counter} name */
function increase([before, after], name) {
  const [from, to] = [before.counters[name], after.counters[name]];
  return from === null || to === null || to < from ? [] : [to - from];
}

/** Estimates a percentile of what members have observed between two samples. @param {Pair[]} pairs @param {Histogram} name @param {number} share */
function percentile(pairs, name, share) {
  const lists = pairs.flatMap(([before, after]) => {
    const old = new Map(before.histograms[name]);
    const added = after.histograms[name]?.map(([bound, count]) => ({ bound: bound ?? Infinity, count: count - (old.get(bound) ?? 0) }));
    return before.histograms[name] && added?.every(({ count }) => count >= 0) ? [added] : [];
  });
  /** @param {number} limit */
  const upTo = (limit) => lists.reduce((sum, list) => sum + (list.findLast(({ bound }) => bound <= limit)?.count ?? 0), 0);
  const rank = share * upTo(Infinity);
  if (rank === 0) return null;
  let lower = 0;
  for (const bound of lists.flat().map((bucket) => bucket.bound).sort((a, b) => a - b)) {
    if (bound === Infinity) break;
    if (upTo(bound) >= rank) return lower + ((bound - lower) * (rank - upTo(lower))) / (upTo(bound) - upTo(lower));
    lower = bound;
  }
  return lower;
}

/** @param {{history: Cluster[]}} props */
export function ClusterCharts({ history }) {
  const times = history.map((sample) => sample.unix_ms);
  const spanMs = Math.max(SPAN_MS_MIN, (times.at(-1) ?? 0) - (times[1] ?? Infinity));
  /**
   * Returns a value for each sample, from its members and what they were up to `back` samples earlier.
   * @param {number} back @param {(pairs: Pair[], seconds: number) => number | null} measure @param {string} [id] Only this member.
   */
  const over = (back, measure, id) =>
    history.map((after, at) => {
      const before = history.slice(Math.max(0, at - back), at).find((sample) => after.unix_ms - sample.unix_ms <= GAP_MS);
      if (!before) return null;
      const members = after.members.filter((member) => (id ?? member.id) === member.id);
      const pairs = members.flatMap((member) => before.members.filter((old) => old.id === member.id).map((old) => /** @type {Pair} */ ([old, member])));
      return measure(pairs, (after.unix_ms - before.unix_ms) / 1000);
    });
  const sum = (/** @type {number[]} */ ...values) => values.reduce((a, b) => a + b, 0);
  /** @param {Counter} name @param {(...values: number[]) => number} [combine] @param {string} [id] */
  const rates = (name, combine = sum, id) =>
    over(1, (pairs, seconds) => {
      const increases = pairs.flatMap((pair) => increase(pair, name));
      return increases.length > 0 ? combine(...increases) / seconds : null;
    }, id);
  /** @param {Histogram} name @param {number} share @param {string} [id] */
  const percentiles = (name, share, id) => over(PERCENTILE_SAMPLES, (pairs) => percentile(pairs, name, share), id);
  /** @param {(id: string) => (number | null)[]} values */
  const byMember = (values) => history.at(-1)?.members.map(({ id, name }) => ({ name: name || id, values: values(id) }));

  const operations = [
    { name: "reads", values: rates("reads") },
    // Each member applies each write.
    { name: "writes", values: rates("proposals", Math.max) },
    { name: "events", values: rates("events") },
  ];
  const requests = [
    { name: "median", values: percentiles("request", 0.5) },
    { name: "99th percentile", values: percentiles("request", 0.99) },
  ];
  const network = [
    { name: "sent", values: rates("sent_bytes") },
    { name: "received", values: rates("received_bytes") },
  ];
  const charts = [
    { title: "Operations", series: operations, format: rate, least: 2 },
    { title: "Request latency", series: requests, format: latency, least: 0.001 },
    { title: "Client traffic", series: network, format: byteRate, least: 2000 },
    { title: "WAL fsync, 99th percentile", series: byMember((id) => percentiles("log_sync", 0.99, id)), format: latency, least: 0.001 },
    { title: "Peer round trip, 99th percentile", series: byMember((id) => percentiles("round_trip", 0.99, id)), format: latency, least: 0.001 },
    { title: "CPU, share of one core", series: byMember((id) => rates("cpu_seconds", sum, id)), format: percent, least: 0.02 },
  ];
  return html`<div class="charts">${charts.map((chart) => html`<${LineChart} ...${chart} times=${times} spanMs=${spanMs} />`)}</div>`;
}
