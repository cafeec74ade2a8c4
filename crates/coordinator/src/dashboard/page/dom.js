// Builds and updates elements. A string always becomes a text node, never markup.

/** @typedef {Node | string | false | null | undefined} Child */
/** @typedef {Record<string, string | number | boolean>} Attributes */
/** @typedef {'ok' | 'warn' | 'bad' | 'unknown'} Level */

/** @param {Child[]} children */
const present = (children) => /** @type {(Node | string)[]} */ (children.filter(Boolean));

/**
 * @param {Element} element
 * @param {Attributes} attributes
 * @param {Child[]} children
 */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value !== false) element.setAttribute(name, value === true ? '' : String(value));
  }
  element.append(...present(children));
  return element;
}

/** @type {(tag: string, attributes: Attributes, ...children: Child[]) => Element} */
export const html = (tag, attributes, ...children) => fill(document.createElement(tag), attributes, children);

/** @type {typeof html} */
export const svg = (tag, attributes, ...children) =>
  fill(document.createElementNS('http://www.w3.org/2000/svg', tag), attributes, children);

/** @param {string} id */
export const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/**
 * Gives an element these children. Nodes are changed in place, so focus, selection and scrolling survive.
 * @param {Element} parent
 * @param {...Child} children
 */
export function update(parent, ...children) {
  const wanted = present(children).map((child) => (typeof child === 'string' ? new Text(child) : child));
  wanted.forEach((node, index) => {
    const old = parent.childNodes[index];
    if (!old) parent.append(node);
    else if (old.nodeName !== node.nodeName) old.replaceWith(node);
    else if (old instanceof Element && node instanceof Element) updateElement(old, node);
    else if (old.nodeValue !== node.nodeValue) old.nodeValue = node.nodeValue;
  });
  while (parent.childNodes.length > wanted.length) parent.lastChild?.remove();
}

/** @type {(old: Element, wanted: Element) => void} */
function updateElement(old, wanted) {
  for (const name of old.getAttributeNames()) {
    if (!wanted.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  update(old, ...wanted.childNodes);
}

/** Each level has its own outline and mark, so that color is never the only sign. */
const ICONS = {
  ok: 'M8 1.5a6.5 6.5 0 1 0 0 13a6.5 6.5 0 0 0 0-13M5.2 8.2l2 2l3.6-4',
  warn: 'M8 1.8L14.8 13.8H1.2ZM8 6.3v3.2M8 11.6v.1',
  bad: 'M5.3 1.5h5.4l3.8 3.8v5.4l-3.8 3.8H5.3L1.5 10.7V5.3ZM5.8 5.8l4.4 4.4M10.2 5.8l-4.4 4.4',
  unknown: 'M8 1.5a6.5 6.5 0 1 0 0 13a6.5 6.5 0 0 0 0-13M6.2 6.3a1.8 1.8 0 1 1 1.8 1.9v.9M8 11.4v.1',
};

/** @param {Level} level */
export const icon = (level) =>
  svg('svg', { class: `icon ${level}`, viewBox: '0 0 16 16', 'aria-hidden': 'true' }, svg('path', { d: ICONS[level] }));

/** @type {(level: Level, text: string) => Element} */
export const state = (level, text) => html('span', { class: 'state' }, icon(level), html('span', {}, ...reported(text)));

/**
 * Text of the page or the manual, with the parts between backticks as code. Not for text from the API, which can
 * quote rows and names.
 * @param {string} text
 */
export function message(text) {
  const parts = text.split('`');
  if (parts.length % 2 === 0) return [text];
  return parts.map((part, index) => (index % 2 ? html('code', {}, part) : part));
}

/**
 * Text from the API, with the commands that it advises as code. Other backticks stay: they quote names or rows.
 * @param {string} text
 */
export const reported = (text) =>
  text.split(/`(plimsoll [^`]+)`/).map((part, index) => (index % 2 ? html('code', {}, part) : part));

/**
 * A table whose rows become labeled cards on a narrow screen. The first cell names the row.
 * @param {[title: string, kind: 'text' | 'number'][]} columns
 * @param {Child[][]} rows
 */
export function table(columns, rows) {
  /** @type {(content: Child, index: number) => Element} */
  const cell = (content, index) =>
    index === 0
      ? html('th', { scope: 'row' }, content)
      : html('td', { class: columns[index][1], 'data-label': columns[index][0] }, content);
  const head = columns.map(([title, kind]) => html('th', { scope: 'col', class: kind }, title));
  const body = rows.map((row) => html('tr', {}, ...row.map(cell)));
  return html('table', {}, html('thead', {}, html('tr', {}, ...head)), html('tbody', {}, ...body));
}

/** @param {string} text */
export const note = (text) => html('p', { class: 'muted' }, ...reported(text));

/** @type {(text: string) => Element} */
export const hint = (text) => html('p', { class: 'muted' }, ...message(text));
