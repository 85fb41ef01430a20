// The forms that create and change keys. Each function resolves to a true value if something was written.
import { preview } from "./bytes.js";
import { bytesField } from "./bytes-field.js";
import { confirmAction, openForm } from "./dialog.js";
import { fill, h } from "./dom.js";
import { session } from "./session.js";
import { Conflict, TYPES } from "./source.js";
import { failure, labelled, notice, select } from "./widgets.js";

const NO_BYTES = new Uint8Array();
const TTL_MAX_SECONDS = 100 * 365 * 86400;

function ttlField(ttlMs) {
  const input = h("input", { name: "ttl", type: "number", min: 1, max: TTL_MAX_SECONDS, placeholder: "No expiry",
    value: ttlMs && Math.ceil(ttlMs / 1000) });
  return { element: labelled("TTL in seconds", input), read: () => input.valueAsNumber || null };
}

// The ID of an existing row cannot be changed. `row` is undefined for a new row.
function rowFields(typeName, row) {
  const type = TYPES[typeName];
  const id = !row && type.id && !type.hasOwnIds ? bytesField(type.id, "id", NO_BYTES) : null;
  const value = type.value ? bytesField(type.value, "value", row?.value ?? NO_BYTES,
    { isMultiline: !type.isNumeric, placeholder: type.placeholder }) : null;
  return {
    elements: [id?.element, value?.element],
    read: () => ({ ...row, id: id?.read() ?? row?.id ?? null, value: value?.read() ?? null }),
  };
}

// Resolves to the new key, or to null.
export async function createKey(source) {
  const types = source.types.filter(type => !source.readOnlyTypes?.includes(type));
  const name = bytesField("Key", "key", session.prefixes[0] ?? NO_BYTES);
  const ttl = ttlField(null), content = h("div.stack");
  const type = select({ name: "type" }, types.map(each => [each, each]));
  let fields, key;
  type.onchange = () => {
    fields = rowFields(type.value);
    fill(content, fields.elements);
  };
  type.onchange();
  const isCreated = await openForm({
    title: `New key in ${source.label}`, action: "Create",
    content: [name.element, h("div.pair", labelled("Type", type), ttl.element), content],
    submit: () => source.create(key = { name: name.read(), type: type.value }, fields.read(), ttl.read()),
  });
  return isCreated ? key : null;
}

function conflictNotice({ current, wasReplaced }, isNew) {
  const text = wasReplaced ? "Your value was saved, but it replaced a change that someone else made at the same moment."
    : current === null ? "Someone else has deleted this value since you loaded it. Your text has not been saved."
    : isNew ? "This entry already exists. Your text has not been saved."
    : "Someone else has changed this value since you loaded it. Your text has not been saved.";
  const field = current && bytesField("Their value", "theirs", current, { isMultiline: true, isReadOnly: true });
  return notice("warning", h("p", text), field?.element);
}

// After a conflict, the form keeps the user's text and shows the other value. The next save replaces only that value.
export function editRow(source, key, row) {
  const fields = rowFields(key.type, row), noun = TYPES[key.type].row ?? "value";
  let expected = row?.value ?? null;
  return openForm({
    title: `${row ? "Edit" : "Add"} ${noun}`, action: "Save",
    content: [h("p", h("code", preview(key.name), row?.id && ` › ${preview(row.id)}`)), fields.elements],
    submit: () => source.put(key, fields.read(), expected),
    explain(error, submitButton) {
      if (!(error instanceof Conflict)) return failure(error);
      expected = error.wasReplaced ? fields.read().value : error.current;
      submitButton.textContent = "Overwrite";
      return conflictNotice(error, !row);
    },
  });
}

export function editTtl(source, key) {
  const ttl = ttlField(key.ttlMs);
  return openForm({
    title: "Set TTL", action: "Save",
    content: [h("p", h("code", preview(key.name))), ttl.element, h("p.muted", "An empty field removes the TTL.")],
    submit: () => source.expire(key, ttl.read()),
  });
}

export const removeRow = (source, key, row) => confirmAction({
  title: `Delete this ${TYPES[key.type].row}?`, action: "Delete",
  text: [h("code", `${preview(key.name)} › ${preview(row.id)}`), "This cannot be undone."],
  run: () => source.remove(key, row),
});

export const deleteKey = (source, key) => confirmAction({
  title: "Delete this key?", action: "Delete",
  text: [h("code", preview(key.name)), "The key will be deleted on all nodes. This cannot be undone."],
  run: () => source.delete(key),
});
