// The list of keys that match a search. The list is one tab stop, and the arrow keys move within it.
import { preview, toUrl } from "./bytes.js";
import { fill, h } from "./dom.js";
import { duration, plural } from "./format.js";
import { badge, button, empty, failure } from "./widgets.js";

const identify = key => `${key.type} ${toUrl(key.name)}`;

export class KeyList {
  #list = h("ul.keys", { "aria-label": "Keys" });
  #footer = h("div.stack.list-footer");
  #buttons = new Map(); // SCAN can return a key twice.
  #search = null;
  #selected = null;
  element = h("section.card.key-list", this.#list, this.#footer);

  constructor(source, onSelect) {
    Object.assign(this, { source, onSelect });
    this.#list.onkeydown = event => this.#moveFocus(event);
    this.#list.addEventListener("focusin", ({ target }) => {
      this.#list.querySelector("[tabindex='0']").tabIndex = -1;
      target.tabIndex = 0;
    });
  }

  search(text, type) {
    this.#search = { text, type };
    this.#buttons.clear();
    fill(this.#list);
    return this.#loadPage(null);
  }

  select(key) {
    this.#selected = identify(key);
    for (const [id, element] of this.#buttons) element.ariaCurrent = id === this.#selected ? "true" : null;
  }

  // Shows the current state of a key that is in the list. `key` is null if the key no longer exists.
  update(wanted, key) {
    const element = this.#buttons.get(identify(wanted));
    element?.classList.toggle("gone", !key);
    if (element && key) this.#label(element, key);
  }

  #label(element, key) {
    fill(element, h("code", preview(key.name)), key.ttlMs !== null && h("span.muted.unbroken", duration(key.ttlMs)),
      badge(key.type));
  }

  #add(key) {
    const id = identify(key);
    if (this.#buttons.has(id)) return;
    const element = h("button", { type: "button", tabindex: this.#buttons.size === 0 ? 0 : -1,
      "aria-current": id === this.#selected && "true", onclick: () => this.onSelect(key) });
    this.#label(element, key);
    this.#buttons.set(id, element);
    this.#list.append(h("li", element));
  }

  async #loadPage(cursor) {
    const search = this.#search, hadFocus = this.#footer.contains(document.activeElement), shown = this.#buttons.size;
    fill(this.#footer, h("p.muted", "Searching…"));
    const page = await this.source.scan(search.text, search.type, cursor).catch(error => ({ error }));
    if (search !== this.#search) return;
    if (page.error) return fill(this.#footer, failure(page.error), button("Try again", () => this.#loadPage(cursor)));
    page.keys.forEach(key => this.#add(key));
    const { size } = this.#buttons, isComplete = page.cursor === null;
    fill(this.#footer,
      size === 0 && isComplete ? empty("No keys found")
        : h("p.muted", { role: "status" }, plural(size, "key"), !isComplete && " so far"),
      page.warning && h("p.muted", page.warning),
      !isComplete && button("Load more", () => this.#loadPage(page.cursor)));
    if (hadFocus) (this.#list.children[shown]?.firstChild ?? this.#footer.querySelector("button"))?.focus();
  }

  #moveFocus(event) {
    const buttons = [...this.#buttons.values()], at = buttons.indexOf(document.activeElement);
    const next = buttons[{ ArrowDown: at + 1, ArrowUp: at - 1, Home: 0, End: buttons.length - 1 }[event.key]];
    if (!next) return;
    event.preventDefault();
    next.focus();
  }
}
