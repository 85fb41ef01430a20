// The small building blocks that all views share. A tone is "ok", "warning", "critical", "info" or "neutral".
import { h } from "./dom.js";

const ICONS = {
  overview: "M3 12h4l3-8 4 16 3-8h4",
  nodes: "M4 4h16v6H4zM4 14h16v6H4zM8 7h.01M8 17h.01",
  groups: "M9 3h6v6H9zM3 15h6v6H3zM15 15h6v6h-6zM12 9v3M6 15v-3h12v3",
  shards: "M4 4h7v7H4zM13 4h7v7h-7zM4 13h7v7H4zM13 13h7v7h-7z",
  keys: "M12 15.5a4.5 4.5 0 1 1-9 0 4.5 4.5 0 0 1 9 0zM11 12l9-9M16 7l3 3",
  locks: "M5 11h14v10H5zM8 11V7a4 4 0 0 1 8 0v4",
  slowlog: "M21 12a9 9 0 1 1-18 0 9 9 0 0 1 18 0zM12 7v5l3 2",
  ok: "M21 12a9 9 0 1 1-18 0 9 9 0 0 1 18 0zM8 12l3 3 5-6",
  warning: "M12 3l10 17H2zM12 10v4M12 17h.01",
  critical: "M8 3h8l5 5v8l-5 5H8l-5-5V8zM9 9l6 6M15 9l-6 6",
  neutral: "M21 12a9 9 0 1 1-18 0 9 9 0 0 1 18 0zM8 12h8",
};

export const icon = name =>
  h("svg.icon", { viewBox: "0 0 24 24", "aria-hidden": "true" }, h("path", { d: ICONS[name] }));

export const badge = (text, tone = "neutral") => h(`span.badge.${tone}`, text);

export const button = (text, onclick, { kind = "plain", label, disabled } = {}) =>
  h(`button.button.${kind}`, { type: "button", onclick, "aria-label": label, disabled }, text);

export const card = (title, actions, ...content) =>
  h("section.card", h("header", h("h2", title), actions && h("div.actions", actions)), content);

export const empty = (title, hint) => h("div.empty", h("strong", title), hint && h("p", hint));

export const notice = (tone, ...content) => h(`div.notice.${tone}`, { role: "alert" }, content);

export const failure = error => notice("critical", error.message);

export const labelled = (text, control) => h("label.field", h("span", text), control);

export const select = (attributes, options, chosen) =>
  h("select", attributes, options.map(([value, text]) => h("option", { value, selected: value === chosen }, text)));

export const textInput = attributes =>
  h("input", { autocomplete: "off", autocapitalize: "off", spellcheck: "false", ...attributes });

// The thresholds are those of the alert rules for disks.
export function usageBar(used, total, label) {
  const tone = used > 0.95 * total ? "critical" : used > 0.9 * total ? "warning" : "info";
  return h(`progress.${tone}`, { value: used, max: total, "aria-label": label });
}

// Each column is [heading, function from a row to its cell]. On a phone, each cell shows its own heading.
export const table = (columns, rows) => h("div.table", h("table",
  h("thead", h("tr", columns.map(([heading]) => h("th", heading || h("span.unseen", "Actions"))))),
  h("tbody", rows.map(row => h("tr", columns.map(([heading, cell]) =>
    h("td", { "data-heading": heading }, h("div", [cell(row)]))))))));

let toastTimer;

export function toast(text) {
  const element = document.getElementById("toast");
  element.textContent = text;
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => element.replaceChildren(), 4000);
}
