// Draws the page: changes elements until they equal a description.
//
// Text becomes text nodes and attributes only, so no data from messages can become markup.

const SVG = "http://www.w3.org/2000/svg";

/** @typedef {import("./types.d.ts").Description} Description */
/** @typedef {import("./types.d.ts").Child} Child */

/** The properties that each element was last drawn with. @type {WeakMap<Node, Record<string, any>>} */
const drawn = new WeakMap();

/**
 * Describes an element. `key` keeps an element when its neighbours change, and `mounted` is called once it is in the page.
 * @param {string} tag
 * @param {Record<string, any> | null} [props]
 * @param {...Child} children
 * @returns {Description}
 */
export function h(tag, props, ...children) {
  return { tag, props: props ?? {}, children };
}

/**
 * Makes the children of an element equal to their descriptions.
 * @param {Element} parent
 * @param {Child[]} children
 */
export function draw(parent, children) {
  const wanted = flatten(children, []);
  /** @type {Set<any>} */
  const keys = new Set();
  for (const child of wanted) if (typeof child !== "string" && child.props.key !== undefined) keys.add(child.props.key);
  /** @type {Map<any, Node>} */
  const kept = new Map();
  for (const node of [...parent.childNodes]) {
    const key = drawn.get(node)?.key;
    if (key === undefined) continue;
    if (keys.has(key)) kept.set(key, node);
    else node.remove();
  }
  let next = parent.firstChild;
  for (const child of wanted) {
    const node = reusable(child, next, kept) ?? create(child, parent);
    if (node === next) next = next.nextSibling;
    else parent.insertBefore(node, next);
    if (typeof child === "string") {
      if (node.nodeValue !== child) node.nodeValue = child;
    } else {
      update(/** @type {Element} */ (node), child);
    }
  }
  while (next) {
    const after = next.nextSibling;
    next.remove();
    next = after;
  }
}

/**
 * @param {Child[]} children
 * @param {(Description | string)[]} flat
 */
function flatten(children, flat) {
  for (const child of children) {
    if (Array.isArray(child)) flatten(child, flat);
    else if (typeof child === "number") flat.push(String(child));
    else if (child) flat.push(child);
  }
  return flat;
}

/**
 * @param {Description | string} child
 * @param {Node | null} next
 * @param {Map<any, Node>} kept
 */
function reusable(child, next, kept) {
  if (typeof child === "string") return next?.nodeType === Node.TEXT_NODE ? next : null;
  const { key } = child.props;
  const node = key === undefined ? next : kept.get(key);
  const fits = node instanceof Element && node.localName === child.tag && drawn.get(node)?.key === key;
  return fits ? node : null;
}

/**
 * @param {Description | string} child
 * @param {Element} parent
 */
function create(child, parent) {
  if (typeof child === "string") return document.createTextNode(child);
  const isSvg = child.tag === "svg" || parent.namespaceURI === SVG;
  return isSvg ? document.createElementNS(SVG, child.tag) : document.createElement(child.tag);
}

/**
 * @param {Element} element
 * @param {Description} description
 */
function update(element, { tag, props, children }) {
  const before = drawn.get(element);
  drawn.set(element, props);
  for (const name in before) if (!(name in props)) set(element, name, null, before[name]);
  // The options of a list come first, because its value selects one of them.
  if (tag === "select") draw(element, children);
  for (const name in props) set(element, name, props[name], before?.[name]);
  if (tag !== "select") draw(element, children);
  if (!before && props.mounted) queueMicrotask(() => props.mounted(element));
}

/**
 * @param {any} element
 * @param {string} name
 * @param {any} value
 * @param {any} before
 */
function set(element, name, value, before) {
  if (name === "key" || name === "mounted") return;
  if (name === "checked" || (name === "value" && !["option", "progress"].includes(element.localName))) {
    if (element[name] !== value) element[name] = value ?? "";
  } else if (name === "style") {
    for (const property in before) if (!value || !(property in value)) element.style.removeProperty(property);
    for (const property in value) {
      if (value[property] !== before?.[property]) element.style.setProperty(property, value[property]);
    }
  } else if (name.startsWith("on")) {
    element[name] = value;
  } else if (value !== before) {
    if (value === null || value === undefined || value === false) element.removeAttribute(name);
    else element.setAttribute(name, value === true ? "" : String(value));
  }
}
