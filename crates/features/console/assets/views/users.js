// Users, their roles, and what those permit.
import { call } from "../api.js";
import { count } from "../format.js";
import { html } from "../html.js";
import { useLoad } from "../load.js";
import { Badge, Card, Page, Refresh, Stat } from "../parts/page.js";
import { Empty, whenLoaded } from "../parts/states.js";
import { KeyRange, table } from "../parts/table.js";

/** @type {Record<string, string>} */
const RIGHTS = { read: "read", write: "write", readwrite: "read, write" };

/** @param {{name: string}} named */
const nameOf = ({ name }) => html`<b class="clip short" title=${name}>${name}</b>`;

/** @param {string[]} names */
const badges = (names) =>
  names.length === 0
    ? html`<span class="muted">none</span>`
    : html`<div class="badges">${names.map((name) => html`<${Badge} tone=${name === "root" ? "accent" : ""}>${name}<//>`)}</div>`;

/** @param {number} shown @param {number} all */
const more = (shown, all) => shown < all && html`<div class="second">and ${count(all - shown)} more</div>`;

/** @param {User} user */
const rolesOf = ({ roles, role_count }) => [(roles.length > 0 || role_count === 0) && badges(roles), more(roles.length, role_count)];

/** @param {Role} role */
function permissions({ name, permissions: all, permission_count }) {
  if (name === "root") return "Everything";
  if (permission_count === 0) return html`<span class="muted">none</span>`;
  const lines = all.map(({ type, keys }) => html`<div class="clip"><span class="right">${RIGHTS[type] ?? type}</span><${KeyRange} range=${keys} /></div>`);
  return [lines, more(all.length, permission_count)];
}

/** @param {number} shown @param {number} all */
const cut = (shown, all) => shown < all && `Showing the first ${count(shown)} of ${count(all)}.`;

/** @param {Responses["users"]} response */
const show = ({ is_enabled, users, roles, user_count, role_count }) => html`
  <div class="stats">
    <${Stat} label="Authentication" value=${is_enabled ? "On" : "Off"} tone=${is_enabled ? "good" : ""}
      note=${is_enabled ? "Roles limit what clients may do" : "Any client that can connect has full access"} />
    <${Stat} label="Users" value=${count(user_count)} />
    <${Stat} label="Roles" value=${count(role_count)} />
  </div>
  <${Card} title="Users" foot=${cut(users.length, user_count)}>
    ${users.length === 0
      ? html`<${Empty} icon="users" title="No users"><code>quoratectl user add NAME</code> creates one.<//>`
      : table("Users", users, [{ title: "Name", cell: nameOf }, { title: "Roles", kind: "wide", cell: rolesOf }])}
  <//>
  <${Card} title="Roles" foot=${cut(roles.length, role_count)}>
    ${roles.length === 0
      ? html`<${Empty} icon="lock" title="No roles"><code>quoratectl role add NAME</code> creates one.<//>`
      : table("Roles", roles, [
          { title: "Name", cell: nameOf },
          { title: "Permissions", kind: "wide", cell: permissions },
          { title: "Users", kind: "wide", cell: (role) => badges(users.filter((user) => user.roles.includes(role.name)).map((user) => user.name)) },
        ])}
  <//>`;

export function UsersView() {
  const load = useLoad((signal) => call("users", {}, signal), []);
  return html`<${Page} title="Users and roles" about="Accounts and their permissions" tools=${html`<${Refresh} load=${load} />`}>${whenLoaded(load, show)}<//>`;
}
