// Modal forms. A form stays open, with its input, until its action has succeeded.
import { fill, h } from "./dom.js";
import { button, failure, labelled, textInput } from "./widgets.js";

// Resolves to true after `submit` has succeeded, and to false if the user cancels. If `submit` throws, the form shows
// the error. `explain` can replace the error's presentation, and receives the submit button.
export function openForm({ title, content, action, submit, kind = "primary", explain = failure, isRequired = false }) {
  const problem = h("div"), confirm = h(`button.button.${kind}`, action);
  const cancel = button("Cancel", () => dialog.close());
  const form = h("form", h("h2", title), content, problem, h("footer", !isRequired && cancel, confirm));
  const dialog = h("dialog", { "aria-label": title }, form);
  let isBusy = false, hasSucceeded = false;
  form.onsubmit = async event => {
    event.preventDefault();
    if (isBusy) return;
    form.ariaBusy = cancel.disabled = isBusy = true;
    fill(problem);
    try {
      await submit();
      hasSucceeded = true;
      dialog.close();
    } catch (error) {
      fill(problem, explain(error, confirm));
      problem.querySelector("textarea")?.focus(); // A second Enter must not confirm what the user has not yet read.
    }
    form.ariaBusy = cancel.disabled = isBusy = false;
  };
  form.onkeydown = event => {
    if (event.key === "Enter" && (event.ctrlKey || event.metaKey) && !event.repeat) form.requestSubmit();
  };
  document.body.append(dialog);
  dialog.showModal();
  return new Promise(resolve => {
    dialog.onclose = () => {
      if (!hasSucceeded && (isRequired || isBusy)) return dialog.showModal();
      dialog.remove();
      resolve(hasSucceeded);
    };
  });
}

// Asks before an action. With `phrase`, the user has to type that text first.
export function confirmAction({ title, text, action, run, phrase, kind = "danger" }) {
  const typed = phrase && textInput({ name: "confirmation", required: true });
  return openForm({
    title, action, kind,
    content: [[text].flat().map(paragraph => h("p", paragraph)), typed && labelled(`Type ${phrase} to confirm`, typed)],
    submit() {
      if (typed && typed.value.trim() !== phrase) throw new Error(`Type ${phrase} to confirm, or cancel.`);
      return run();
    },
  });
}
