// Start of the console, and who may use it.
import { asCallError, call, forgetSecret, hasToken, setToken, takeSecret, whenUnauthorized } from "./api.js";
import { dropDraft } from "./draft.js";
import { html } from "./html.js";
import { Failure } from "./parts/states.js";
import { href } from "./route.js";
import { Shell } from "./shell.js";
import { applyTheme } from "./theme.js";
import { useEffect, useRef, useState } from "./vendor/hooks.js";
import { render } from "./vendor/preact.js";
import { Gate, Login, SecretNeeded } from "./views/login.js";

function Console() {
  const [session, setSession] = useState(/** @type {Session | undefined} */ (undefined));
  const [error, setError] = useState(/** @type {import("./api.js").CallError | undefined} */ (undefined));
  const [user, setUser] = useState("");
  const [asksLogin, setAsksLogin] = useState(false);
  const [hasExpired, setExpired] = useState(false);
  const lastUser = useRef("");

  const open = async () => {
    try {
      const found = await call("session");
      if (found.has_login) forgetSecret();
      setSession(found);
      setError(undefined);
      return found;
    } catch (thrown) {
      setError(asCallError(thrown));
      return undefined;
    }
  };
  /** @param {boolean} isForced */
  const leave = (isForced) => {
    setExpired(isForced);
    setToken("");
    setUser("");
    setAsksLogin(true);
  };
  /** @param {string} name @param {string} token */
  const enter = (name, token) => {
    // The address may name a key of the last user.
    if (lastUser.current && lastUser.current !== name) location.replace(href("cluster"));
    lastUser.current = name;
    setToken(token);
    setUser(name);
    setAsksLogin(false);
  };
  useEffect(() => {
    // Authentication may be new, or `quoratectl` may have another secret.
    whenUnauthorized(async () => {
      const hadToken = hasToken();
      if ((await open())?.has_login) leave(hadToken);
    });
    open();
  }, []);

  if (error?.status === 401) return html`<${SecretNeeded} />`;
  if (error) return html`<${Gate}><${Failure} error=${error} retry=${open} /><//>`;
  if (!session) return null;
  if (asksLogin) return html`<${Login} session=${session} hasExpired=${hasExpired} enter=${enter} />`;
  const logOut = () => {
    if (user) dropDraft();
    leave(false);
  };
  return html`<${Shell} session=${session} user=${user} leave=${logOut} />`;
}

takeSecret();
addEventListener("hashchange", () => takeSecret() && location.reload());
applyTheme();
render(html`<${Console} />`, /** @type {Element} */ (document.getElementById("console")));
