// What clients feel, above each view. It needs neither a login nor a quorum.
import { call } from "../api.js";
import { html } from "../html.js";
import { useLoad } from "../load.js";
import { useRef } from "../vendor/hooks.js";
import { Icon } from "./icon.js";

/** Shows what is between backticks as code. @param {string} text */
export const withCode = (text) => text.split("`").map((part, at) => (at % 2 ? html`<code>${part}</code>` : part));

/** @param {string} urls */
const endpointsFlag = (urls) => ` --endpoints '${urls.replaceAll("'", "%27")}'`;

/**
 * Shows a command with the flags that reach this cluster, or else the `source` of a shadow.
 * @param {{command: string, session: Session, source?: string | null}} props
 */
export function Command({ command, session, source }) {
  const text = command + (source ? endpointsFlag(source) : (session.connection_flags ?? endpointsFlag(location.origin)));
  const code = useRef(/** @type {HTMLElement | null} */ (null));
  // A page without TLS has no clipboard, and leaves the command selected.
  const copy = () => {
    if (code.current) getSelection()?.selectAllChildren(code.current);
    navigator.clipboard?.writeText(text).catch(() => {});
  };
  return html`<p class="row command"><code ref=${code}>${text}</code><button type="button" onClick=${copy}>Copy</button></p>`;
}

/** @typedef {{session: Session, verdict?: Verdict | null}} Destination */

/** Shows a command that undoes a change. On a shadow, it writes to the source. @param {{command: string, destination: Destination}} props */
export const UndoCommand = ({ command, destination: { session, verdict } }) => html`
  <div class="undo">
    <${Command} command=${command} session=${session} source=${verdict?.source} />
    <p class="second">This command undoes it. It first lists its changes, and asks for confirmation.
      ${verdict?.source && " It writes to the source of this shadow, and needs your credentials for that."}</p>
  </div>`;

export const useVerdict = () => useLoad((signal) => call("verdict", {}, signal), [], 3000).data;

/** @param {{verdict?: Verdict | null, session: Session}} props */
export function VerdictBanner({ verdict: data, session }) {
  if (data && data.severity !== "critical") return html`<div class="notice plain"><${Icon} name="info" /><div>${data.text}</div></div>`;
  return data && html`
    <div class="notice bad verdict" role="alert">
      <${Icon} name="warning" />
      <div><b>${data.text}</b><p>Next step: ${withCode(data.remedy)}.</p>${data.command && html`<${Command} command=${data.command} session=${session} />`}</div>
    </div>`;
}
