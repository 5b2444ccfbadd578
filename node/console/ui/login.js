// The login form.

import { logIn } from "./api.js";
import { html, useState } from "./libraries.js";
import { Notice } from "./widgets.js";

export function Login({ onLogin }) {
  /** @type {State<Error | undefined>} */
  const [error, setError] = useState();
  function submit(event) {
    event.preventDefault();
    const { user, password } = event.target.elements;
    logIn(user.value, password.value).then(onLogin, setError);
  }
  return html`
    <form class="card login" onSubmit=${submit}>
      <h1><img src="icon.svg" alt="" /> Weir</h1>
      <p class="hint">Log in with a user of the cluster. You can do what its ACL rules allow.</p>
      <label>User <input name="user" placeholder="default" autocomplete="username" autocapitalize="off" /></label>
      <label>Password <input name="password" type="password" autocomplete="current-password" autofocus /></label>
      ${error && html`<${Notice} tone="bad">${error.message}<//>`}
      <button class="primary">Log in</button>
    </form>`;
}
