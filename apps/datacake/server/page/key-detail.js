// Shows the content and the TTL of one key, with the buttons that change them.
import { preview, toEscaped, toText } from "./bytes.js";
import { fill, h } from "./dom.js";
import { duration, plural, size } from "./format.js";
import { deleteKey, editRow, editTtl, removeRow } from "./key-forms.js";
import { session } from "./session.js";
import { EDITABLE_BYTES_MAX, TYPES } from "./source.js";
import { badge, button, empty, failure, notice, table, toast } from "./widgets.js";

const CELL_LENGTH = 200;

const isTooLong = row => row.value?.length > EDITABLE_BYTES_MAX;

function valueView(value) {
  let end = EDITABLE_BYTES_MAX;
  while (end > EDITABLE_BYTES_MAX - 3 && value[end] >> 6 === 2) end--; // The cut must not split a UTF-8 character.
  const bytes = value.subarray(0, end), text = toText(bytes);
  return [
    end < value.length && notice("info", `Only the first ${size(end)} are shown, and cannot be edited here.`),
    text === null && h("p.muted", "This value is not printable text. Bytes are shown as \\xNN."),
    h("pre.value", { tabindex: 0, "aria-label": "Value" }, text ?? toEscaped(bytes)),
  ];
}

function cellView(bytes) {
  const cell = h("div", h("code", preview(bytes, CELL_LENGTH)),
    bytes.length > CELL_LENGTH && button("Show all", () => fill(cell, valueView(bytes)), { kind: "quiet" }));
  return cell;
}

function summaryOf(key) {
  const type = TYPES[key.type];
  return h("div.chips", badge(key.type, "info"),
    key.length !== undefined && badge(type.row ? plural(key.length, type.row, type.rows) : size(key.length)),
    badge(key.ttlMs === null ? "No expiry" : `Expires in ${duration(key.ttlMs)}`));
}

export class KeyDetail {
  element = h("section.card.detail", { tabindex: -1, "aria-label": "Selected key" });
  #request = 0; // Only the latest request may draw, because responses can arrive out of order.

  // onLoad(wanted, key) receives the current state of a key, which is null if the key no longer exists.
  constructor(source, onLoad) {
    Object.assign(this, { source, onLoad });
    fill(this.element, empty("No key is selected", "Select a key to see its value and TTL."));
  }

  async show(wanted) {
    const request = ++this.#request, hadFocus = this.element.contains(document.activeElement);
    this.element.inert = true;
    const content = await this.#load(wanted).catch(failure);
    if (request !== this.#request) return;
    fill(this.element, content);
    this.element.inert = false;
    if (hadFocus) this.element.focus();
  }

  async #load(wanted) {
    const key = await this.source.describe(wanted);
    this.onLoad(wanted, key);
    if (!key) return empty("This key does not exist", "The key was deleted, or has expired.");
    const page = await this.source.rows(key, null), type = TYPES[key.type], [first] = page.rows;
    const mayEdit = session.write && !this.source.readOnlyTypes?.includes(key.type);
    return [
      h("header", h("h2.code", preview(key.name)), h("div.actions",
        button("Refresh", () => this.show(key)),
        session.write && this.#action("Set TTL", editTtl, key),
        session.write && this.#action("Delete", deleteKey, key, undefined, { kind: "risky", done: "Deleted." }),
        mayEdit && (type.row ? this.#action(`Add ${type.row}`, editRow, key, undefined, { kind: "primary" })
          : !isTooLong(first) && this.#action("Edit", editRow, key, first, { kind: "primary" })))),
      summaryOf(key),
      type.row ? this.#rowTable(key, page, mayEdit) : valueView(first.value),
    ];
  }

  // The key is reloaded after a cancelled form too, because a conflict may have shown that it has changed.
  #action(text, form, key, row, { done = "Saved.", ...options } = {}) {
    return button(text, async () => {
      if (await form(this.source, key, row)) toast(done);
      await this.show(key);
    }, options);
  }

  #rowTable(key, firstPage, mayEdit) {
    const type = TYPES[key.type], element = h("div.stack"), rows = [];
    const rowActions = row => h("div.actions",
      type.value && !type.isAppendOnly && !isTooLong(row) &&
        this.#action("Edit", editRow, key, row, { kind: "quiet", label: `Edit ${preview(row.id, 60)}` }),
      this.#action("Delete", removeRow, key, row,
        { kind: "quiet", label: `Delete ${preview(row.id, 60)}`, done: "Deleted." }));
    const addPage = page => {
      const loadMore = ({ target }) => {
        target.disabled = true;
        this.source.rows(key, page.cursor).then(addPage, error => element.append(failure(error)));
      };
      rows.push(...page.rows);
      fill(element, table([
        [type.id, row => cellView(row.id)],
        type.value && [type.value, row => cellView(row.value)],
        rows.some(row => row.ttlMs) && ["TTL", row => h("span.unbroken", duration(row.ttlMs))],
        mayEdit && ["", rowActions],
      ].filter(column => column), rows), page.cursor !== null && button("Load more", loadMore));
    };
    addPage(firstPage);
    return element;
  }
}
