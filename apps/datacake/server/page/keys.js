// The key browser. The URL fragment holds the source, the search and the selected key, so a link restores them.
import { getJson } from "./api.js";
import { fromEscaped, toEscaped } from "./bytes.js";
import { openForm } from "./dialog.js";
import { fill, h } from "./dom.js";
import { KeyDetail } from "./key-detail.js";
import { createKey } from "./key-forms.js";
import { KeyList } from "./key-list.js";
import { KeyspaceSource } from "./keyspace-source.js";
import { RedisSource } from "./redis-source.js";
import { session } from "./session.js";
import { button, empty, failure, labelled, select, textInput, toast } from "./widgets.js";

// A keyspace exists only after its first write, so the URL may name one that the node does not list.
async function listSources(wantedId) {
  const { keyspaces } = await getJson("kv");
  const wanted = wantedId?.match(/^keyspace:(.+)/)?.[1];
  const names = new Set([...keyspaces.map(({ name }) => name), ...session.keyspaces, ...wanted ? [wanted] : []]);
  for (const { keyspace } of session.databases) names.delete(keyspace);
  return [
    ...session.databases.toSorted((a, b) => a.number - b.number).map(database => new RedisSource(database)),
    ...[...names].sort().map(name => new KeyspaceSource(name)),
  ];
}

async function askForKeyspace() {
  const name = textInput({ name: "keyspace", required: true });
  const isChosen = await openForm({
    title: "Open a keyspace", action: "Open", submit() {},
    content: [h("p.muted", "A new keyspace is created when you add its first key."), labelled("Name", name)],
  });
  if (!isChosen) return;
  const database = session.databases.find(({ keyspace }) => keyspace === name.value);
  const source = database ? `db:${database.number}` : `keyspace:${name.value}`;
  location.hash = `keys?${new URLSearchParams({ source })}`;
}

// The view has last seen this URL fragment. Any other fragment is a navigation whose event has not arrived yet.
let shownFragment;

// Returns the controls and the two panes for one source.
function browse(source, params) {
  function remember(values) {
    for (const [name, value] of Object.entries({ source: source.id, ...values })) params.set(name, value);
    if (location.hash !== shownFragment) return;
    history.replaceState(null, "", `#keys?${params}`);
    shownFragment = location.hash;
  }
  async function open(key) {
    remember({ key: toEscaped(key.name), type: key.type });
    list.select(key);
    await detail.show(key);
    if (matchMedia("(max-width: 900px)").matches) detail.element.scrollIntoView();
  }
  function find(event) {
    event?.preventDefault();
    remember({ search: search.value });
    return list.search(search.value, type.value);
  }
  async function create() {
    const key = await createKey(source);
    if (!key) return;
    toast("The key was created.");
    await Promise.all([open(key), find()]);
  }
  const list = new KeyList(source, open), detail = new KeyDetail(source, (wanted, key) => list.update(wanted, key));
  const search = textInput({ type: "search", name: "search", "aria-label": "Search keys",
    placeholder: source.searchHint,
    value: params.get("search") ?? (session.prefixes[0] && toEscaped(session.prefixes[0])) });
  const type = select({ "aria-label": "Type", onchange: find },
    [["", "All types"], ...source.types.map(each => [each, each])]);
  if (params.has("key") && source.types.includes(params.get("type"))) {
    open({ name: fromEscaped(params.get("key")), type: params.get("type") });
  }
  find();
  return {
    controls: h("form.toolbar", { role: "search", onsubmit: find }, search, type, h("button.button", "Search"),
      session.write && button("New key", create, { kind: "primary" })),
    panes: [list.element, detail.element],
  };
}

export async function showKeys(root, { signal, params }) {
  shownFragment = location.hash;
  const sources = await listSources(params.get("source")).catch(error => void fill(root, failure(error)));
  if (!sources || signal.aborted) return;
  const openKeyspace = button("Open keyspace", askForKeyspace);
  if (sources.length === 0) {
    return fill(root, h("section.card", empty("This node has no keys yet", openKeyspace)));
  }
  const first = sources.find(source => source.id === params.get("source")) ?? sources[0];
  const chooser = select({ name: "source", "aria-label": "Database or keyspace" },
    sources.map(source => [source.id, source.label]), first.id);
  const controlSlot = h("div.grow"), paneSlot = h("div.browser");
  function show(source, state) {
    const { controls, panes } = browse(source, state);
    fill(controlSlot, controls);
    fill(paneSlot, panes);
  }
  chooser.onchange = () => show(sources[chooser.selectedIndex], new URLSearchParams());
  const restriction = session.prefixes.length > 0 &&
    h("p.muted", `You may use the keys that start with: ${session.prefixes.map(toEscaped).join(", ")}`);
  fill(root, h("div.toolbar", chooser, openKeyspace, controlSlot), restriction, paneSlot);
  show(first, params);
}
