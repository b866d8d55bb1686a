// Restore points in the continuous backup.
import { call } from "../api.js";
import { bytes, count, dateTime, duration, moment } from "../format.js";
import { html } from "../html.js";
import { useLoad } from "../load.js";
import { Card, Page, Refresh, Stat } from "../parts/page.js";
import { Empty, Notice, whenLoaded } from "../parts/states.js";
import { table } from "../parts/table.js";

/** @param {{backups: Backups}} props */
function Ranges({ backups: { ranges, bytes: size, rehearsed_ms: rehearsed } }) {
  const oldest = ranges.reduce((a, b) => (b.unix_ms[0] < a.unix_ms[0] ? b : a));
  const current = ranges.filter((range) => !range.note);
  const newest = (current.length > 0 ? current : ranges).reduce((a, b) => (b.unix_ms[1] >= a.unix_ms[1] ? b : a));
  const [from, to] = [oldest.unix_ms[0], Math.max(...ranges.map((range) => range.unix_ms[1]))];
  /** @param {Restorable} range */
  const place = ({ unix_ms: [first, last] }) =>
    to > from ? { left: `${(100 * (first - from)) / (to - from)}%`, width: `${(100 * (last - first)) / (to - from)}%` } : { width: "100%" };
  return html`
    <div class="stats">
      <${Stat} label="Latest restore point" value=${moment(newest.unix_ms[1])} note="Revision ${count(newest.revisions[1])}" />
      <${Stat} label="Earliest restore point" value=${moment(from)} note="Revision ${count(oldest.revisions[0])}" />
      <${Stat} label="Time covered" value=${duration((to - from) / 1000)} note=${ranges.length > 1 ? `In ${ranges.length} ranges` : "No gaps"} />
      <${Stat} label="Archive" value=${bytes(size)} note="Total size" />
      <${Stat} label="Last rehearsal" value=${rehearsed ? moment(rehearsed[0]) : "None"}
        note=${rehearsed ? `Took ${duration(rehearsed[1] / 1000)}` : "See --backup-rehearsal-interval"} />
    </div>
    <${Card} title="Restorable ranges" foot="Each revision within a range can be restored. Times are local.">
      <div class="timeline" aria-hidden="true">
        <div class="track">${ranges.map((range) => html`<i style=${place(range)} />`)}</div>
        <div class="ends muted"><span>${dateTime(from)}</span><span>${dateTime(to)}</span></div>
      </div>
      ${table("Ranges", ranges, [
        { title: "From", cell: (range) => dateTime(range.unix_ms[0]) },
        { title: "To", cell: (range) => dateTime(range.unix_ms[1]) },
        { title: "Revisions", cell: (range) => range.revisions.map(count).join(" to ") },
        { title: "Cluster", cell: (range) => html`<span class="key">${range.cluster_id}</span>` },
        { title: "Timeline", cell: (range) => html`<span class="key">${range.timeline}</span>` },
        { title: "Note", kind: "wide", cell: (range) => range.note },
      ])}
    <//>`;
}

/** @param {Backups | null} backups */
function show(backups) {
  if (!backups) {
    return html`
      <div class="card">
        <${Empty} icon="backups" title="This member has no continuous backup">Start the members with <code>--backup-url</code> to enable it.<//>
      </div>`;
  }
  return html`
    ${backups.problems.map((problem) => html`<${Notice} tone="bad">${problem}<//>`)}
    ${backups.ranges.length > 0
      ? html`<${Ranges} backups=${backups} />`
      : html`<div class="card"><${Empty} icon="backups" title="Nothing can be restored yet">The archive has no complete base snapshot.<//></div>`}`;
}

export function BackupsView() {
  const load = useLoad((signal) => call("backups", {}, signal), []);
  const about = load.data ? html`Archive at <span class="key">${load.data.url}</span>` : "Restore points in the continuous backup";
  return html`<${Page} title="Backups" about=${about} tools=${html`<${Refresh} load=${load} />`}>${whenLoaded(load, show)}<//>`;
}
