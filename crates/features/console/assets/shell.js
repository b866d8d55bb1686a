// The frame around the views: navigation and its keys.
import { call } from "./api.js";
import { html } from "./html.js";
import { useLoad } from "./load.js";
import { Icon } from "./parts/icon.js";
import { Page } from "./parts/page.js";
import { Empty, Notice } from "./parts/states.js";
import { useVerdict, VerdictBanner } from "./parts/verdict.js";
import { href, useRoute } from "./route.js";
import { toggleTheme } from "./theme.js";
import { useErrorBoundary, useLayoutEffect } from "./vendor/hooks.js";
import { BackupsView } from "./views/backups.js";
import { ClusterView } from "./views/cluster.js";
import { DayView } from "./views/day.js";
import { KeysView } from "./views/keys.js";
import { LeasesView } from "./views/leases.js";
import { SlowView } from "./views/slow.js";
import { SpaceView } from "./views/space.js";
import { TrafficView } from "./views/traffic.js";
import { UsersView } from "./views/users.js";

const VIEWS = [
  { name: "cluster", title: "Cluster", View: ClusterView, group: "Monitor" },
  { name: "space", title: "Space", View: SpaceView },
  { name: "traffic", title: "Traffic", View: TrafficView },
  { name: "slow", title: "Slow requests", View: SlowView },
  { name: "day", title: "Last day", View: DayView },
  { name: "keys", title: "Keys", View: KeysView, group: "Browse" },
  { name: "leases", title: "Leases", View: LeasesView },
  { name: "users", title: "Users and roles", View: UsersView },
  { name: "backups", title: "Backups", View: BackupsView },
];

const focusMain = () => document.querySelector("main")?.focus({ preventScroll: true });

/** A digit opens a view, and `/` goes to the search. @param {KeyboardEvent} event */
function onShortcut(event) {
  const isTyping = event.target instanceof Element && event.target.closest("input, textarea, select, dialog");
  if (isTyping || event.ctrlKey || event.metaKey || event.altKey) return;
  const view = VIEWS[Number(event.key) - 1];
  if (view) location.hash = href(view.name);
  else if (event.key === "/") document.getElementById("search")?.focus();
  else return;
  event.preventDefault();
}

/** Keeps a fault of one view from the others. @param {{children: unknown}} props */
function Boundary({ children }) {
  const [error] = useErrorBoundary(reportError);
  return error ? html`<${Empty} icon="warning" title="This view cannot be shown">${String(error)}<//>` : children;
}

const Unknown = () => html`
  <${Page} title="Not found"><${Empty} icon="search" title="Page not found"><a href=${href("cluster")}>Go to the cluster</a><//><//>`;

/** @param {{session: Session, user: string, leave: () => void}} props */
export function Shell({ session, user, leave }) {
  const { view, query } = useRoute();
  const { data: verdict, error } = useVerdict();
  const name = user || session.user;
  const access = useLoad(async (signal) => (name ? call("access", { name }, signal) : undefined), [name]).data;
  // The first view needs the role root.
  useLayoutEffect(() => {
    if (access && !access.is_root && view === "cluster") location.replace(href("keys"));
  }, [access]);
  const shown = VIEWS.find(({ name }) => name === view);
  useLayoutEffect(() => {
    addEventListener("keydown", onShortcut);
    return () => removeEventListener("keydown", onShortcut);
  }, []);
  useLayoutEffect(() => {
    document.title = `${shown?.title ?? "Not found"} · Quorate`;
    scrollTo(0, 0);
    focusMain();
  }, [view]);
  return html`
    <div class="shell">
      <button type="button" class="skip" onClick=${focusMain}>Skip to content</button>
      <aside class="sidebar">
        <a class="brand" href=${href("cluster")}><img src="icon.svg" alt="" width="28" height="28" />Quorate</a>
        <nav aria-label="Views">
          ${VIEWS.map(({ name, title, group }, at) => html`
            ${group && html`<div class="group">${group}</div>`}
            <a href=${href(name)} aria-current=${name === view ? "page" : undefined} aria-keyshortcuts=${at + 1}>
              <${Icon} name=${name} /><span>${title}</span><kbd aria-hidden="true">${at + 1}</kbd>
            </a>`)}
        </nav>
        <footer>
          <dl>
            <dt>Served by</dt><dd class="clip" title=${session.source}>${session.source}</dd>
            ${user && html`<dt>User</dt><dd class="clip" title=${user}>${user}</dd>`}
            <dt>Release</dt><dd>${session.release}</dd>
            <dt>Mode</dt><dd>${session.allows_edits ? "Edits allowed" : "Read-only"}</dd>
          </dl>
          ${!session.allows_edits && html`<p class="second">To edit keys, use <code>${session.connection_flags === null ? "--console-edits" : "--allow-edits"}</code>.</p>`}
          <div class="row">
            <button type="button" onClick=${toggleTheme} aria-label="Toggle dark mode"><${Icon} name="theme" />Theme</button>
            ${session.has_login && html`<button type="button" onClick=${leave}>${user ? "Log out" : "Log in"}</button>`}
          </div>
        </footer>
      </aside>
      <main tabindex="-1" data-view=${view}>
        ${error?.status === 0 && html`<${Notice} tone="bad"><b>This data is out of date.</b> ${error.message}<//>`}
        <${VerdictBanner} verdict=${verdict} session=${session} />
        <${Boundary} key=${view}><${shown?.View ?? Unknown} query=${query} session=${{ ...session, user: name }} user=${name} access=${access} verdict=${verdict} /><//>
      </main>
    </div>`;
}
