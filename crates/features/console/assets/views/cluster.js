// Members, their health and their load.
import { call } from "../api.js";
import { bytes, count, duration, latency, moment, NONE, percent, plural } from "../format.js";
import { html } from "../html.js";
import { useLoad } from "../load.js";
import { Icon } from "../parts/icon.js";
import { Badge, Card, Live, Meter, Page, Stat } from "../parts/page.js";
import { Notice, whenLoaded } from "../parts/states.js";
import { table } from "../parts/table.js";
import { Command, withCode } from "../parts/verdict.js";
import { href } from "../route.js";
import { ClusterCharts, record, sampleMs } from "./cluster-charts.js";

/** @param {Member} member */
function role({ status, is_learner, is_only_connected, error }) {
  if (is_only_connected) return html`<${Badge}>Connected<//>`;
  if (!status) return html`<span title=${error}><${Badge} tone="bad">Unreachable<//></span>`;
  const name = status.is_leader ? "Leader" : is_learner ? "Learner" : "Follower";
  const alarm = status.errors.length > 0 && html` <span title=${status.errors.join("\n")}><${Badge} tone="bad">Error<//></span>`;
  return html`<${Badge} tone=${status.is_leader ? "accent" : ""}>${name}<//>${alarm}`;
}

/** @param {Member} member */
function database({ status }) {
  if (!status) return NONE;
  const share = status.file_bytes / status.quota_bytes;
  if (status.quota_bytes <= 0) return bytes(status.file_bytes);
  return html`
    <span class="metered" title="${percent(share)} of the quota of ${bytes(status.quota_bytes)}">
      ${bytes(status.file_bytes)}<${Meter} share=${share} tone=${share > 0.8 ? "bad" : ""} />
    </span>`;
}

/** @param {Member} member */
function lag({ status }) {
  if (!status) return NONE;
  return status.lag_entries === 0 ? "none" : `${count(status.lag_entries)} ${status.lag_entries === 1 ? "entry" : "entries"}`;
}

/** @param {Member} member */
function product({ status, release, is_only_connected }) {
  if (release !== null) return `Quorate ${release}`;
  return status ? `etcd ${status.version}` : is_only_connected ? "etcd" : NONE;
}

/** @param {Member[]} members */
const memberTable = (members) =>
  table("Members", members, [
    { title: "Name", cell: ({ name, id }) => html`<b class="clip short" title="${name} (${id})">${name || id}</b>` },
    { title: "Role", cell: role },
    { title: "Client URL", kind: "wide", cell: ({ client_urls }) => html`<span class="key muted">${client_urls.join(", ") || "not started"}</span>` },
    { title: "Version", cell: product },
    { title: "Lag", kind: "number", cell: lag },
    { title: "Watchers", kind: "number", cell: ({ watchers }) => count(watchers) },
    { title: "Memory", kind: "number", cell: ({ memory_bytes }) => bytes(memory_bytes) },
    { title: "Database", kind: "number", cell: database },
  ]);

/** @param {{shadow: ShadowStatus, tone: string}} props */
function ShadowStats({ shadow, tone }) {
  const since = (/** @type {number} */ unixMs) => Math.max(0, shadow.now_unix_ms - unixMs) / 1000;
  const lag = since(shadow.complete_unix_ms);
  const behind = Math.max(0, shadow.source_revision - shadow.revision);
  const isCompared = shadow.compared_unix_ms > 0;
  return html`
    <${Stat} label="Shadow" tone=${tone} value=${shadow.state.charAt(0).toUpperCase() + shadow.state.slice(1)} note="Of ${shadow.source_endpoints.join(", ")}" />
    <${Stat} label="Lag" value=${lag < 10 ? latency(lag) : duration(lag)} note="${plural(behind, "revision")} behind" />
    <${Stat} label="Hashes" value=${isCompared ? "Equal" : "Not compared yet"}
      note=${isCompared && `At revision ${shadow.compared_revision}, ${duration(since(shadow.compared_unix_ms))} ago`} />`;
}

/** @param {{cluster: Cluster, isStale: boolean}} props */
function Summary({ cluster: { members, doctor, shadow }, isStale }) {
  const leader = members.find(({ status }) => status?.is_leader) ?? members.find(({ id }) => members.some(({ status }) => status?.leader === id));
  const told = leader?.status ? leader : members.find(({ status }) => status);
  const { tolerated_failures: spare, has_quorum, verdict } = doctor;
  const outage = has_quorum ? "Failing" : has_quorum === false ? "No quorum" : "Leader unreachable";
  const known = { ok: ["good", "Healthy"], warning: ["warn", "Needs attention"], critical: ["bad", outage] }[verdict.severity];
  const [tone, health] = isStale ? ["", "Unknown"] : known;
  const status = told?.status;
  return html`
    <div class="stats">
      ${shadow ? html`<${ShadowStats} shadow=${shadow} tone=${tone} />` : html`
        <${Stat} label="Status" tone=${tone} value=${health} note="${doctor.healthy_voters} of ${plural(doctor.voters, "voter")} ${has_quorum === null ? "seen " : ""}healthy" />
        <${Stat} label="Tolerates" value=${spare === null ? NONE : plural(spare, "more failure")} note="Quorum is ${Math.floor(doctor.voters / 2) + 1}" />
        <${Stat} label="Leader" value=${leader?.name ?? "None"} note=${status && `Term ${count(status.term)}`} />`}
      <${Stat} label="Keys" value=${count(told?.keys)} note=${status && `Revision ${status.revision}`} />
      <${Stat} label="Database" value=${bytes(status?.file_bytes)}
        note=${status && status.quota_bytes > 0 && `${percent(status.file_bytes / status.quota_bytes)} of ${bytes(status.quota_bytes)}`} />
    </div>`;
}

/** Mentions the last large deletion. The page works without it, as it does with etcd. */
function RecentDeletion() {
  const last = useLoad((signal) => call("deletion", {}, signal), [], 5000).data;
  return last && html`
    <${Notice} tone=${last.is_back ? "plain" : "warn"}>
      <span class="wraps">At ${moment(last.unix_ms)}, ${last.text}.</span>${" "}
      <a href=${href("day")}>${last.is_back ? "See the event" : "See how to undo it"}</a>
    <//>`;
}

/** Leaves out the finding that stands above the view. @param {{doctor: Doctor, verdict?: Verdict | null, session: Session}} props */
const Findings = ({ doctor: { findings, notes }, verdict, session }) => html`
  <${Card} title="Doctor">
    <ul class="findings">
      ${findings.length === 0 && html`<li class="good"><${Icon} name="check" /><div>All checks pass.</div></li>`}
      ${findings.filter(({ problem }) => problem !== verdict?.text).map(({ check, severity, member, problem, remedy, command }) => html`
        <li class=${severity === "critical" ? "bad" : "warn"}>
          <${Icon} name="warning" />
          <div>
            ${severity === "critical" ? html`<b>${problem}</b>` : html`<b>${member}</b>: ${withCode(problem)}`}
            <p class="muted">${withCode(remedy)}</p>${command && html`<${Command} command=${command} session=${session} />`}
          </div>
          <${Badge}>${check}<//>
        </li>`)}
      ${notes.map((note) => html`<li><${Icon} name="info" /><div class="muted">${withCode(note)}</div></li>`)}
    </ul>
  <//>`;

/** @param {{verdict?: Verdict | null, session: Session}} props */
export function ClusterView({ verdict, session }) {
  const load = useLoad(async (signal) => {
    const cluster = await call("cluster", {}, signal);
    return { cluster, history: record(cluster) };
  }, [], sampleMs);
  // The page works without these, as it does with etcd.
  const day = useLoad((signal) => call("day", {}, signal), []).data;
  const about = load.data ? html`ID <span class="key">${load.data.cluster.cluster_id}</span>` : "Members and their health";
  return html`
    <${Page} title="Cluster" about=${about} tools=${html`<${Live} loads=${[load]} />`}>
      ${whenLoaded(load, ({ cluster, history }) => html`
        <${Summary} cluster=${cluster} isStale=${Boolean(load.error)} />
        <${RecentDeletion} />
        ${cluster.doctor.findings.length > 0 && html`<${Findings} doctor=${cluster.doctor} session=${session} verdict=${verdict} />`}
        <${Card} title="Members">${memberTable(cluster.members)}<//>
        <${ClusterCharts} history=${history} days=${day?.members ?? []} />
        ${cluster.doctor.findings.length === 0 && html`<${Findings} doctor=${cluster.doctor} session=${session} />`}`)}
    <//>`;
}
