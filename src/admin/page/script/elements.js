// Formats numbers and builds elements.
// Names and records come from clients. They only ever become text nodes and encoded URL parameters.

const ROWS = 100;
const TYPING_MS = 200;

// ---- formatting ----

const scaled = (value, units) => {
  const [step, unit] = units.findLast(([step]) => value >= step) ?? units[0];
  return `${Number((value / step).toFixed(value < 10 * step ? 1 : 0))} ${unit}`;
};
const size = bytes => scaled(bytes, ['B', 'KiB', 'MiB', 'GiB', 'TiB'].map((unit, power) => [1024 ** power, unit]));
const duration = ms => scaled(ms, [[1e3, 's'], [6e4, 'min'], [36e5, 'h'], [864e5, 'd']]);
const since = ms => ms == null ? '–' : duration(Math.max(0, Math.round((Date.now() - ms) / 1000) * 1000));
const count = number => number == null ? '–' : number.toLocaleString('en');
const counted = (number, noun) => `${count(number)} ${noun}${number === 1 ? '' : 's'}`;
// A producer can give a record any timestamp, also one that is no date.
const date = ms => ms == null || ms < 0 ? null : new Date(ms).toJSON()?.slice(0, -1).replace('T', ' ');
const clock = ms => date(ms)?.replace(`${new Date().getUTCFullYear()}-`, '') ?? '–';

// ---- parameters ----

const pick = (object, ...keys) => Object.fromEntries(keys.map(key => [key, object[key]]));
// Leaves out what is empty, apart from a name: that of a group can be empty.
const query = params => String(new URLSearchParams(
  Object.entries(params).filter(([key, value]) => value != null && (value !== '' || key === 'name'))));
const go = params => { location.hash = query(params); };

// ---- elements ----

const byId = id => document.getElementById(id);
const element = (tag, properties, ...children) => {
  const made = Object.assign(document.createElement(tag), properties);
  for (const child of children.flat(Infinity)) if (child != null && child !== false) made.append(child);
  return made;
};
const quiet = text => element('span', { className: 'quiet' }, text);
// Shows control and format characters as escapes, so that a name cannot hide or reorder text.
const HIDDEN = /([\p{Cc}\p{Cf}\p{Zl}\p{Zp}]+)/gu;
const escaped = text =>
  text.replace(HIDDEN, run => [...run].map(one => `\\u{${one.codePointAt(0).toString(16)}}`).join(''));
const name = text => text === '' ? quiet('(empty)') : element('bdi', {}, escaped(text));
const link = (params, ...children) => element('a', { href: `#${query(params)}` }, children);
const topicLink = topic => topic == null ? quiet('(deleted topic)') : link({ view: 'topic', name: topic }, name(topic));
const groupLink = group => link({ view: 'group', name: group }, name(group));
const groupCell = one => [groupLink(one.group), one.type === 'share' ? quiet(' (share group)') : null];
// A relay has no lag in records. Its offset is a time.
const groupLag = one => one.relayed_ms == null ? count(one.lag) : since(one.relayed_ms);
const joined = (parts, separator) => parts.flatMap((part, at) => at ? [separator, part] : [part]);

// A column is its title, a function for its cell, and a class or a function for one.
const grid = (columns, rows) => {
  const line = (tag, cell) => element('tr', {}, columns.map(column => {
    const made = element(tag, ...cell(column));
    made.dataset.column = column[0];
    return made;
  }));
  const head = line('th', ([title, , mark]) => [{ className: mark === 'number' ? mark : '' }, title]);
  const body = rows.map(row => line('td', ([, value, mark]) => [
    { className: typeof mark === 'function' ? mark(row) : mark ?? '' }, value(row),
  ]));
  return rows.length ? element('div', { className: 'scroll' }, element('table', {}, head, body)) : null;
};
const table = (title, list, columns, hint) => {
  const isCut = list.count > list.rows.length;
  const shown = isCut ? `${list.rows.length} of ${count(list.count)}` : count(list.count);
  return element('section', {},
    element('h3', {}, `${title}: ${shown}`), isCut && hint ? element('p', {}, hint) : null, grid(columns, list.rows));
};
const pager = (list, params) => {
  const skip = Number(params.skip ?? 0);
  return element('nav', {},
    list.rows.length ? quiet(`Rows ${count(skip + 1)} to ${count(skip + list.rows.length)}`) : null,
    skip > 0 ? link({ ...params, skip: Math.max(0, skip - ROWS) }, 'Previous') : null,
    skip + ROWS < list.count ? link({ ...params, skip: skip + ROWS }, 'Next') : null);
};
const note = text => element('p', { className: 'quiet' }, text);
const notice = (...children) => element('p', { className: 'notice' }, children);
// A selection would keep the button's effect from being drawn.
const button = (label, act) => element('button', { onclick: () => { getSelection().empty(); act(); } }, label);

// ---- refreshing ----

// A row with a new key is inserted, so that the others keep their elements, and the browser keeps them in view.
const keyed = (key, made) => {
  made.dataset.key = key;
  return made;
};

// Changes only the nodes that differ. The others keep their focus and their scroll positions.
const patch = (target, fresh) => {
  const keys = new Set([...target.children].map(child => child.dataset.key));
  let old = target.firstChild;
  for (const child of [...fresh.childNodes]) {
    if (!old || child.dataset?.key && !keys.has(child.dataset.key)) {
      target.insertBefore(child, old);
      continue;
    }
    const next = old.nextSibling;
    if (!old.cloneNode().isEqualNode(child.cloneNode())) old.replaceWith(child);
    else if (old instanceof Element) patch(Object.assign(old, pick(child, 'onclick', 'onchange')), child);
    old = next;
  }
  while (old?.nextSibling) old.nextSibling.remove();
  old?.remove();
};

// Leaves the old elements alone while some of their text is selected.
const replace = (target, children) => {
  const selection = getSelection();
  const isSelected = !selection.isCollapsed && target.hasChildNodes() && target.contains(selection.anchorNode);
  if (!isSelected) patch(target, element('div', {}, children));
};
