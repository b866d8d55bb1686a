// Pages for those who are not let in yet.
import { asCallError, call } from "../api.js";
import { html } from "../html.js";
import { Notice } from "../parts/states.js";
import { useVerdict, VerdictBanner } from "../parts/verdict.js";
import { useLayoutEffect, useState } from "../vendor/hooks.js";

/** @param {{children: unknown}} props */
export const Gate = ({ children }) => html`
  <main class="gate">
    <div class="brand"><img src="icon.svg" alt="" width="28" height="28" />Quorate</div>
    <div class="card">${children}</div>
  </main>`;

export const SecretNeeded = () => html`
  <${Gate}>
    <h1>Open the full console URL</h1>
    <p>This URL is missing the secret from <code>quoratectl console</code>, which keeps other users of this machine out.</p>
    <p>Open the full URL that the command printed. It ends in <code>#secret=…</code> and changes on every run.</p>
  <//>`;

/** @param {{session: Session, hasExpired: boolean, enter: (name: string, token: string) => void}} props */
export function Login({ session, hasExpired, enter }) {
  const verdict = useVerdict().data;
  const [problem, setProblem] = useState("");
  const [isBusy, setBusy] = useState(false);
  useLayoutEffect(() => {
    document.title = "Log in · Quorate";
    document.querySelector("input")?.focus();
  }, []);
  /** @param {SubmitEvent & {currentTarget: HTMLFormElement}} event */
  const submit = async (event) => {
    event.preventDefault();
    const form = new FormData(event.currentTarget);
    const name = String(form.get("user"));
    setBusy(true);
    try {
      enter(name, (await call("login", { name, password: form.get("password") })).token);
    } catch (thrown) {
      const { message } = asCallError(thrown);
      setProblem(message.includes("authentication failed") ? "Incorrect username or password." : message);
      setBusy(false);
    }
  };
  return html`
    <${Gate}>
      <h1>Log in</h1>
      <${VerdictBanner} verdict=${verdict} session=${session} />
      ${hasExpired && html`<${Notice} tone="plain">Your session has expired. Log in again to continue.<//>`}
      <p>Enter your cluster credentials for <b>${session.source}</b>. Reloading the page logs you out.</p>
      <form onSubmit=${submit}>
        <label>User<input name="user" autocomplete="username" autocapitalize="off" required /></label>
        <label>Password<input name="password" type="password" autocomplete="current-password" /></label>
        ${problem && html`<${Notice} tone="bad">${problem}<//>`}
        <button type="submit" class="primary" disabled=${isBusy}>Log in</button>
      </form>
    <//>`;
}
