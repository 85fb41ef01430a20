// Signs the user in, and knows the user's rights. The rights only hide controls; the node checks every request.
import { clearCredentials, getJson, setCredentials } from "./api.js";
import { fromJson } from "./bytes.js";
import { openForm } from "./dialog.js";
import { h } from "./dom.js";
import { labelled, textInput } from "./widgets.js";

// This object has the members of GET /session, with the prefixes as bytes.
export const session = {};

export const maySeeStatus = () => session.keyspaces.length + session.prefixes.length === 0;
export const mayUseKeyspace = name => session.keyspaces.length === 0 || session.keyspaces.includes(name);

async function loadSession() {
  const loaded = await getJson("session");
  Object.assign(session, { user: null }, loaded,
    { prefixes: loaded.prefixes.map(fromJson), strong_prefixes: loaded.strong_prefixes.map(fromJson) });
}

export function signIn() {
  const user = textInput({ name: "user", autocomplete: "username" });
  const secret = h("input", { name: "secret", type: "password", autocomplete: "current-password", required: true });
  return openForm({
    title: "Sign in to Datacake", action: "Sign in", isRequired: true,
    content: [h("p.muted", "To sign in with a token, leave the user name empty."),
      labelled("User name", user), labelled("Password or token", secret)],
    async submit() {
      setCredentials(user.value.trim(), secret.value.trim());
      try {
        await loadSession();
      } catch (error) {
        clearCredentials();
        throw error.status === 401 ? new Error("The user name, password or token is wrong.") : error;
      }
    },
  });
}

export function signOut() {
  clearCredentials();
  location.reload();
}

export async function startSession() {
  try {
    await loadSession();
  } catch (error) {
    if (error.status !== 401 && error.status !== 403) throw error;
    await signIn();
  }
}
