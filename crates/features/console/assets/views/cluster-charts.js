// Rates and latencies, from the counters in successive responses.
import { byteRate, latency, percent, rate } from "../format.js";
import { html } from "../html.js";
import { LineChart } from "../parts/line-chart.js";

const MINUTE_MS = 60_000;
const [SPAN_MS_MIN, SPAN_MS_MAX] = [MINUTE_MS, 5 * MINUTE_MS];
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

/**
 * Returns the minutes before the first response that fit into the charts, each with the members' samples of it.
 * @param {Cluster[]} history @param {MemberDay[]} days
 */
function earlierMinutes(history, days) {
  const [first, last] = [history[0]?.unix_ms ?? 0, history.at(-1)?.unix_ms ?? 0];
  /** @type {Map<number, Map<string, Sample>>} */
  const minutes = new Map();
  for (const { name, samples } of days) {
    for (const sample of samples) {
      const time = Math.round(sample.unix_ms / MINUTE_MS) * MINUTE_MS;
      if (time < first && time >= last - SPAN_MS_MAX) minutes.set(time, (minutes.get(time) ?? new Map()).set(name, sample));
    }
  }
  return [...minutes].sort(([a], [b]) => a - b);
}

/** @param {{history: Cluster[], days: MemberDay[]}} props */
export function ClusterCharts({ history, days }) {
  const minutes = earlierMinutes(history, days);
  // The first response has no rates.
  const times = [...minutes.map(([time]) => time), ...history.slice(1).map((sample) => sample.unix_ms)];
  if (times.length === 0) times.push(...history.map((sample) => sample.unix_ms));
  const spanMs = Math.max(SPAN_MS_MIN, (times.at(-1) ?? 0) - (times[0] ?? Infinity));
  /**
   * Returns a value for each sample but the first, from its members and what they were up to `back` samples earlier.
   * @param {number} back @param {(pairs: Pair[], seconds: number) => number | null} measure @param {string} [id] Only this member.
   */
  const over = (back, measure, id) =>
    history.map((after, at) => {
      const before = history.slice(Math.max(0, at - back), at).find((sample) => after.unix_ms - sample.unix_ms <= GAP_MS);
      if (!before) return null;
      const members = after.members.filter((member) => (id ?? member.id) === member.id);
      const pairs = members.flatMap((member) => before.members.filter((old) => old.id === member.id).map((old) => /** @type {Pair} */ ([old, member])));
      return measure(pairs, (after.unix_ms - before.unix_ms) / 1000);
    }).slice(1);
  const sum = (/** @type {number[]} */ ...values) => values.reduce((a, b) => a + b, 0);
  /** @param {Counter} name @param {(...values: number[]) => number} [combine] @param {string} [id] */
  const rates = (name, combine = sum, id) =>
    over(1, (pairs, seconds) => {
      const increases = pairs.flatMap((pair) => increase(pair, name));
      return increases.length > 0 ? combine(...increases) / seconds : null;
    }, id);
  /** @param {Histogram} name @param {number} share @param {string} [id] */
  const percentiles = (name, share, id) => over(PERCENTILE_SAMPLES, (pairs) => percentile(pairs, name, share), id);
  /**
   * Returns a line that begins with a field of the earlier minutes, if they have one for it.
   * @param {string} name @param {(number | null)[]} values @param {keyof Sample} [field] @param {(...values: number[]) => number} [combine]
   */
  const line = (name, values, field, combine = sum) => {
    const earlier = minutes.map(([, samples]) => (field ? combine(...[...samples.values()].map((sample) => sample[field])) : null));
    return { name, values: [...earlier, ...values] };
  };
  /** @param {keyof Sample} field @param {(id: string) => (number | null)[]} values */
  const byMember = (field, values) =>
    (history.at(-1)?.members ?? []).map(({ id, name }) => ({
      name: name || id,
      values: [...minutes.map(([, samples]) => samples.get(name)?.[field] || null), ...values(id)],
    }));

  // Each member applies each write. The earlier minutes count the operations in a transaction too.
  const [puts, deletions] = [rates("puts", Math.max), rates("deletions", Math.max)];
  const writes = puts.map((value, at) => (value === null ? null : value + (deletions[at] ?? 0)));
  const operations = [
    line("reads", rates("reads"), "reads"),
    line("writes", writes, "writes"),
    line("events", rates("events")),
  ];
  const requests = [line("median", percentiles("request", 0.5)), line("99th percentile", percentiles("request", 0.99), "request_p99", Math.max)];
  const [sent, received] = [rates("sent_bytes"), rates("received_bytes")];
  const total = sent.map((value, at) => (value === null ? null : value + (received[at] ?? 0)));
  const network = [line("total", total, "bytes"), line("sent", sent), line("received", received)];
  const syncs = byMember("log_sync_p99", (id) => percentiles("log_sync", 0.99, id));
  const roundTrips = byMember("round_trip_p99", (id) => percentiles("round_trip", 0.99, id));
  // A shadow has few clients, and no peers.
  const isShadow = Boolean(history.at(-1)?.shadow);
  const charts = [
    { title: "Operations", series: operations, format: rate, least: 2 },
    !isShadow && { title: "Request latency", series: requests, format: latency, least: 0.001 },
    { title: "Client traffic", series: network, format: byteRate, least: 2000 },
    !isShadow && { title: "WAL fsync, 99th percentile", series: syncs, format: latency, least: 0.001 },
    !isShadow && { title: "Peer round trip, 99th percentile", series: roundTrips, format: latency, least: 0.001 },
    { title: "CPU, share of one core", series: byMember("cpu", (id) => rates("cpu_seconds", sum, id)), format: percent, least: 0.02 },
  ];
  return html`<div class="charts">${charts.map((chart) => chart && html`<${LineChart} ...${chart} times=${times} spanMs=${spanMs} />`)}</div>`;
}
