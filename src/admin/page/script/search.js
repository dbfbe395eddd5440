// Browses, searches and tails records. A scan follows the node's cursor, and keeps the rows.

const ROWS_KEPT = 500;
const finder = byId('finder');
const fields = [...finder.elements].filter(field => field.name);

// The latest scan. The browser's Back button returns to it without another search.
let lastScan = null;

const scanOf = visit => {
  if (!lastScan || history.state !== lastScan.id || lastScan.visit.hash !== visit.hash) {
    lastScan = { id: Math.random(), rows: [], found: 0, wanted: ROWS, skipped: 0, notes: new Set(), isRunning: true };
    history.replaceState(lastScan.id, '');
  }
  return Object.assign(lastScan, { visit, isTail: visit.params.tail === 'true' });
};

const restart = visit => {
  lastScan = null;
  visit.refresh();
};

const step = async scan => {
  await requireAccess();
  const limit = scan.isTail ? null : scan.wanted - scan.found;
  const params = pick(scan.visit.params, ...fields.map(field => field.name));
  const seen = await get('records', { ...params, limit, cursor: scan.cursor });
  Object.assign(scan, pick(seen, 'cursor', 'progress', 'order'), { error: null });
  scan.rows = scan.isTail
    ? [...seen.records, ...scan.rows].slice(0, ROWS_KEPT) : [...scan.rows, ...seen.records].slice(-ROWS_KEPT);
  scan.found += seen.records.length;
  scan.skipped += seen.skipped;
  for (const text of seen.notes) scan.notes.add(text);
  if (!scan.isTail && (!seen.cursor || scan.found >= scan.wanted)) scan.isRunning = false;
};

// A tail takes one step. The next refresh continues it, and also repeats a step that has failed.
const advance = async scan => {
  if (scan.isBusy) return;
  scan.isBusy = true;
  while (scan.isRunning && scan === lastScan && !scan.visit.isOver) {
    await step(scan).catch(error => Object.assign(scan, { error, isRunning: scan.isRunning && isTransient(error) }));
    if (scan === lastScan) scan.visit.show(scanView(scan));
    if (scan.isTail || scan.error) break;
  }
  scan.isBusy = false;
};

const scanButton = scan => {
  const hasEnded = scan.cursor === null || scan.error && !isTransient(scan.error);
  if (hasEnded) return button('Start again', () => restart(scan.visit));
  return button(scan.isRunning ? 'Stop' : 'Go on', () => {
    Object.assign(scan, { isRunning: !scan.isRunning, wanted: scan.found + ROWS });
    scan.visit.show(scanView(scan));
    advance(scan);
  });
};

const scanState = scan => {
  const state = text => element('b', {}, `${scan.isRunning ? text : scan.cursor === null ? 'Done' : 'Stopped'}. `);
  if (!scan.progress) return state('Reading');
  const found = `${counted(scan.found, 'record')}, ${scan.order} first. `;
  if (scan.isTail) {
    const skipped = `Skipped to keep up: ${counted(scan.skipped, 'offset')}.`;
    return element('span', {}, state('Tailing'), found,
      element('span', { className: scan.skipped ? 'warn' : 'quiet' }, skipped));
  }
  const { covered, left, bytes, partitions } = scan.progress;
  const share = `${count(covered)} of ${counted(covered + left, 'offset')} in ${counted(partitions, 'partition')}`;
  return [
    element('progress', { value: left ? covered / (covered + left) : 1, ariaLabel: 'Offsets covered' }),
    element('span', {}, state('Reading'), found, quiet(`Covered ${share}, ${size(bytes)}.`)),
  ];
};

const scanView = scan => {
  const { rows, visit, visit: { params } } = scan;
  const none = params.q || params.key ? 'No record matches' : 'No records';
  // Text that is copied from a record's view has the spaces of its layout.
  const compact = params.q?.includes('": ') && link({ ...params, q: params.q.replaceAll('": ', '":') },
    'Search without the space after the colon');
  const titles = ['record', 'time (UTC)', 'key', 'value'].map(title => element('b', {}, title));
  return [
    element('nav', { className: 'title' }, scanButton(scan), scanState(scan)),
    element('div', {},
      scan.error && obstacle(rows.length ? 'more records' : 'records', scan.error, visit),
      scan.progress && omissions(scan.progress, params), [...scan.notes].map(text => note(escaped(text))),
      scan.found > rows.length && note(`The list keeps the ${ROWS_KEPT} records that were read last.`),
      scan.progress && !rows.length && notice(scan.cursor ? `${none} so far. ` : `${none}. `, compact)),
    element('div', { className: 'records' },
      rows.length > 0 && element('div', { className: 'record head' }, titles), rows.map(one => recordRow(one, params))),
    !scan.isTail && scan.cursor && rows.length >= ROWS && element('p', {}, scanButton(scan)),
  ];
};

const topicChoice = ({ topics }, params) => !topics.count ? notice('There are no topics yet.') : [
  notice('Name one or more topics, pick one below, or ',
    link({ ...params, topic: topics.rows.map(one => one.topic) }, 'read all that are listed'), '.'),
  table('Topics', topics, [
    ['topic', one => link({ ...params, topic: one.topic }, name(one.topic)), 'text'],
    ['partitions', one => count(one.partitions), 'number'],
    ['records', one => count(one.records), 'number'],
  ], quiet('The largest.')),
];

const records = async (params, visit) => {
  await requireAccess();
  if (visit.isOver) return [];
  if (!params.topic) return topicChoice(await get('search'), params);
  const scan = scanOf(visit);
  advance(scan);
  return scanView(scan);
};

// ---- the form, which is outside the view, so that no refresh touches it ----

const fillFinder = params => {
  for (const field of fields) {
    if (field.type === 'checkbox') field.checked = params[field.name] === 'true';
    else field.value = params[field.name] ?? '';
    if (params[field.name] && field.closest('details')) field.closest('details').open = true;
  }
};

const finderParams = () => {
  const typed = Object.fromEntries(new FormData(finder));
  for (const field of ['q', 'partition', 'from']) typed[field] = typed[field].trim();
  return { view: 'records', ...typed, topic: typed.topic.split(/[\s,]+/).filter(Boolean).join() };
};

// Completes the last of the names.
const suggestTopics = async () => {
  const typed = finder.elements.topic.value;
  const last = typed.split(/[\s,]/).at(-1);
  const seen = await get('search', { q: last }).catch(() => null);
  const before = typed.slice(0, typed.length - last.length);
  const options = seen?.topics.rows.map(one => element('option', { value: before + one.topic }));
  if (typed === finder.elements.topic.value) replace(byId('topics'), options);
};

let suggesting;
finder.elements.topic.addEventListener('input', () => {
  clearTimeout(suggesting);
  suggesting = setTimeout(suggestTopics, TYPING_MS);
});
finder.addEventListener('change', ({ target }) => {
  if (target.matches('select, [type=checkbox]')) finder.requestSubmit();
});
for (const select of [finder.elements.key_format, finder.elements.value_format]) {
  select.append(...FORMATS.map(format => element('option', { value: format === 'auto' ? '' : format }, format)));
}
