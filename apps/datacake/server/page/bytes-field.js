// A form field for arbitrary bytes, which the user can edit as text, with escapes, or in hex.
import { fromEscaped, fromHex, fromText, toEscaped, toHex, toText } from "./bytes.js";
import { h } from "./dom.js";
import { select, textInput } from "./widgets.js";

const ENCODINGS = {
  Text: { show: toText, parse: fromText },
  Escaped: { show: toEscaped, parse: fromEscaped },
  Hex: { show: toHex, parse: fromHex },
};

// Returns {element, read}. read() returns the bytes, and throws if the input is invalid.
export function bytesField(label, name, bytes, { isMultiline = false, isReadOnly = false, placeholder } = {}) {
  const attributes = { name, placeholder, readonly: isReadOnly, "aria-label": label, spellcheck: "false" };
  const input = isMultiline ? h("textarea.code", { ...attributes, rows: 9 })
    : textInput({ ...attributes, class: "code" });
  const show = (encoding, value) => { // An <input> drops line feeds.
    const text = ENCODINGS[encoding].show(value);
    return isMultiline || !text?.includes("\n") ? text : null;
  };
  let encoding = show("Text", bytes) === null ? "Escaped" : "Text";
  const read = () => ENCODINGS[encoding].parse(input.value);
  const chooser = select({ "aria-label": `Encoding of ${label}` },
    Object.keys(ENCODINGS).map(key => [key, key]), encoding);
  const problem = h("p.problem", { role: "alert" });
  chooser.onchange = () => {
    try {
      const text = show(chooser.value, read());
      if (text === null) throw new Error("These bytes are not printable text.");
      [input.value, encoding, problem.textContent] = [text, chooser.value, ""];
    } catch (error) {
      [chooser.value, problem.textContent] = [encoding, error.message];
    }
  };
  input.value = show(encoding, bytes);
  return { element: h("div.field.bytes", h("span", label), input, chooser, problem), read };
}
