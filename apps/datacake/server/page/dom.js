// Builds and updates DOM nodes. Strings always become text nodes, so stored data is never parsed as HTML.

const SVG_TAGS = new Set(["svg", "path", "title"]);

const toNodes = children => children.flat(Infinity)
  .filter(child => child !== null && child !== undefined && child !== false)
  .map(child => child instanceof Node ? child : document.createTextNode(child));

// Creates an element: h("a.link", {href: "#"}, "text"). The attributes are optional, and false or null omits one.
export function h(selector, ...children) {
  const [tag, ...classes] = selector.split(".");
  const element = SVG_TAGS.has(tag) ? document.createElementNS("http://www.w3.org/2000/svg", tag)
    : document.createElement(tag);
  const attributes = children[0]?.constructor === Object ? children.shift() : {};
  if (classes.length > 0) element.setAttribute("class", classes.join(" "));
  for (const [name, value] of Object.entries(attributes)) {
    if (name.startsWith("on")) element[name] = value;
    else if ((value ?? false) !== false) element.setAttribute(name, value === true ? "" : value);
  }
  element.append(...toNodes(children));
  return element;
}

export const fill = (parent, ...children) => parent.replaceChildren(...toNodes(children));

// Works like fill, but reuses the existing nodes. A periodic update therefore keeps the focus and the selection.
export function patch(parent, ...children) {
  const shown = [...parent.childNodes], wanted = toNodes(children);
  wanted.forEach((node, i) => {
    if (!shown[i]) parent.append(node);
    else if (shown[i].nodeName !== node.nodeName) shown[i].replaceWith(node);
    else if (node instanceof Element) patchElement(shown[i], node);
    else if (shown[i].data !== node.data) shown[i].data = node.data;
  });
  shown.slice(wanted.length).forEach(node => node.remove());
}

function patchElement(shown, wanted) {
  for (const name of shown.getAttributeNames()) {
    if (name !== "open" && !wanted.hasAttribute(name)) shown.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) {
    if (shown.getAttribute(name) !== value) shown.setAttribute(name, value);
  }
  shown.onclick = wanted.onclick;
  patch(shown, [...wanted.childNodes]);
}
