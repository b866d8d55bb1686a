// What clients feel, above each view. It needs neither a login nor a quorum.
import { call } from "../api.js";
import { html } from "../html.js";
import { useLoad } from "../load.js";
import { useRef } from "../vendor/hooks.js";
import { Icon } from "./icon.js";

/** Shows what is between backticks as code. @param {string} text */
export const withCode = (text) => text.split("`").map((part, at) => (at % 2 ? html`<code>${part}</code>` : part));

/** Shows a command with the flags that reach this cluster. @param {{command: string, session: Session}} props */
export function Command({ command, session }) {
  const text = command + (session.connection_flags ?? ` --endpoints '${location.origin.replaceAll("'", "%27")}'`);
  const code = useRef(/** @type {HTMLElement | null} */ (null));
  // A page without TLS has no clipboard, and leaves the command selected.
  const copy = () => {
    if (code.current) getSelection()?.selectAllChildren(code.current);
    navigator.clipboard?.writeText(text).catch(() => {});
  };
  return html`<p class="row command"><code ref=${code}>${text}</code><button type="button" onClick=${copy}>Copy</button></p>`;
}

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
