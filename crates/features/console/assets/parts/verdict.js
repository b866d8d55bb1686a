// What clients feel, above each view. It needs neither a login nor a quorum.
import { call } from "../api.js";
import { html } from "../html.js";
import { useLoad } from "../load.js";
import { useRef, useState } from "../vendor/hooks.js";
import { Icon } from "./icon.js";

/** Shows what is between backticks as code. @param {string} text */
export const withCode = (text) => text.split("`").map((part, at) => (at % 2 ? html`<code>${part}</code>` : part));

/** @param {string} urls */
const endpointsFlag = (urls) => ` --endpoints '${urls.replaceAll("'", "%27")}'`;

/** Returns the flags that reach the member that serves the page, as its user. @param {Session} session */
const ownFlags = ({ user }) => endpointsFlag(location.origin) + (user && ` --user '${user.replaceAll("'", "'\\''")}'`);

/**
 * Shows a command with the flags that reach this cluster, or else the `source` of a shadow.
 * @param {{command: string, session: Session, source?: string | null}} props
 */
export function Command({ command, session, source }) {
  const text = command + (source ? endpointsFlag(source) : (session.connection_flags ?? ownFlags(session)));
  const code = useRef(/** @type {HTMLElement | null} */ (null));
  const [copied, setCopied] = useState("");
  const copy = async () => {
    if (code.current) getSelection()?.selectAllChildren(code.current);
    // A page without TLS has no clipboard, but may copy its selection.
    const isCopied = await (navigator.clipboard?.writeText(text).then(() => true, () => false) ?? document.execCommand("copy"));
    setCopied(isCopied ? text : "");
  };
  return html`<p class="row command"><code ref=${code}>${text}</code><button type="button" onClick=${copy}>${copied === text ? "Copied" : "Copy"}</button></p>`;
}

/** @typedef {{session: Session, verdict?: Verdict | null}} Destination */

/** Shows a command that undoes a change. On a shadow, it writes to the source. @param {{command: string, destination: Destination}} props */
export const UndoCommand = ({ command, destination: { session, verdict } }) => html`
  <div class="undo">
    <${Command} command=${command} session=${session} source=${verdict?.source} />
    <p class="second">This command undoes it. It first lists its changes, and asks for confirmation.
      ${verdict?.source && " It writes to the source of this shadow, and needs your credentials for that."}</p>
  </div>`;

export const useVerdict = () => useLoad((signal) => call("verdict", {}, signal), [], 3000);

/** @param {{verdict?: Verdict | null, session: Session}} props */
export function VerdictBanner({ verdict: data, session }) {
  if (data && data.severity !== "critical") return html`<div class="notice plain"><${Icon} name="info" /><div>${data.text}</div></div>`;
  return data && html`
    <div class="notice bad verdict" role="alert">
      <${Icon} name="warning" />
      <div><b>${data.text}</b><p>Next step: ${withCode(data.remedy)}.</p>${data.command && html`<${Command} command=${data.command} session=${session} />`}</div>
    </div>`;
}
