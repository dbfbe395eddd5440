// The script of the status page. The URL's fragment selects the view, so every view has a link.
// Names come from clients. They only ever become text nodes and encoded URL parameters.
'use strict';

const REFRESH_MS = 2000;
const TIMEOUT_MS = 10000;
const ROWS = 100;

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
const clock = ms => ms == null ? '–' : new Date(ms).toISOString().slice(5, 23).replace('T', ' ');

// ---- elements ----

const byId = id => document.getElementById(id);
const element = (tag, properties, ...children) => {
  const made = Object.assign(document.createElement(tag), properties);
  made.append(...children.flat(Infinity).filter(child => child != null));
  return made;
};
const quiet = text => element('span', { className: 'quiet' }, text);
// Shows control and format characters as escapes, so that a name cannot hide or reorder text.
const escaped = text => text.replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, one => `\\u{${one.codePointAt(0).toString(16)}}`);
const name = text => text === '' ? quiet('(empty)') : element('bdi', {}, escaped(text));
const link = (params, ...children) => element('a', { href: `#${new URLSearchParams(params)}` }, children);
const topicLink = topic => topic == null ? quiet('(deleted topic)') : link({ view: 'topic', name: topic }, name(topic));
const groupLink = group => link({ view: 'group', name: group }, name(group));
const groupCell = one => [groupLink(one.group), one.type === 'share' ? quiet(' (share group)') : null];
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

// Leaves the old elements alone if nothing has changed or some of their text is selected, and keeps scroll positions.
const replace = (target, children, isForced) => {
  const fresh = element('div', {}, children);
  const selection = getSelection();
  const isSelected = !selection.isCollapsed && target.contains(selection.anchorNode);
  if (fresh.innerHTML === target.innerHTML || isSelected && !isForced) return;
  const scrolled = [...target.querySelectorAll('.scroll')].map(box => box.scrollLeft);
  target.replaceChildren(...fresh.childNodes);
  target.querySelectorAll('.scroll').forEach((box, at) => { box.scrollLeft = isForced ? 0 : scrolled[at] ?? 0; });
};

// ---- nodes ----

// The thresholds of the metric redpanda_storage_disk_free_space_alert.
const isLow = disk => disk?.free_bytes != null && disk.free_bytes < Math.max(2 * disk.min_free_bytes, 5 * 1024 ** 3);
const space = disk => disk?.free_bytes == null ? '–' : `${size(disk.free_bytes)} of ${size(disk.total_bytes)}`;
const usage = disk => {
  if (!disk?.total_bytes || disk.free_bytes == null) return '–';
  const used = 1 - disk.free_bytes / disk.total_bytes;
  const high = isLow(disk) ? 0 : 1;
  return [element('meter', { value: used, high, optimum: 0 }), `${Math.round(100 * used)}%`];
};

const showState = ({ members, leader, store }, isPaused) => {
  const down = members.filter(one => one.is_down);
  const behind = members.filter(one => leader != null && one.voter && !one.in_sync && !one.is_down);
  const full = members.filter(one => one.disk?.is_full);
  const low = members.filter(one => isLow(one.disk) && !one.disk.is_full);
  const named = (label, all) => all.length ? `${label}: ${all.map(one => `node ${one.node_id}`).join(', ')}. ` : '';
  const inSync = leader != null && !behind.length && !down.some(one => one.voter);
  const isBad = !inSync || down.length || full.length || store.problems.length;
  byId('state').className = isBad ? 'bad' : low.length || isPaused || store.blocked.length ? 'warn' : '';
  replace(byId('state'), [
    leader == null ? 'No node leads: nothing can be written. ' : `Node ${leader} leads. `,
    inSync ? 'All voters are in sync. ' : '', named('Down', down), named('Behind', behind), named('Low on disk', low),
    full.map(one => `The disk of node ${one.node_id} is full: ${space(one.disk)} are free, `
      + `and ${size(one.disk.min_free_bytes)} must stay free. `),
    store.backup ? `The backup is ${store.backup.age_seconds.toFixed(1)} s ${store.backup.is_behind ? 'behind' : 'old'}. ` : '',
    store.backup?.lost_bases ? `The store has lost ${store.backup.lost_bases} of its bases. ` : '',
    store.blocked.map(one => `Archiving is blocked on node ${one.node_id}: ${one.why}. `),
    store.missing.slice(0, 10).map(one =>
      `Missing from the store: offsets ${one.first_offset} to ${one.last_offset} of ${one.topic}-${one.partition}. `),
    isPaused ? 'Retention, compaction and expiry are paused: "katomic backup resume" starts them again. ' : '',
  ]);
};

const linkSection = status => {
  const lines = (all, className) => all.map(text => element('p', { className }, escaped(text)));
  const isStopped = status.stopped_partitions > 0;
  return element('section', {},
    element('h3', {}, 'Link'),
    grid([
      ['state', one => one.state, () => isStopped ? 'bad' : status.state === 'paused' ? 'warn' : ''],
      ['topics', one => name(one.topics), 'text'],
      ['groups', one => name(one.groups), 'text'],
      ['partitions', one => count(one.partitions), 'number'],
      ['lag', one => count(one.lag_records), 'number'],
      ['rate', one => `${size(one.bytes_per_second)}/s`, 'number'],
      ['time left', one => one.seconds_left == null ? '–' : duration(1000 * one.seconds_left), 'number'],
      ['age of offsets', one => one.round_age_ms == null ? '–' : duration(one.round_age_ms), 'number'],
    ], [status]),
    lines(status.blockers.map(why => `No promotion yet: ${why}.`), isStopped ? 'bad' : ''),
    lines(status.notes.map(text => `Note: ${text}.`), 'quiet'));
};

const showNodes = ({ cluster, node_id, version, clients, retention_paused, link: linkStatus }) => {
  const { members, leader } = cluster;
  const status = one => one.is_down ? 'down' : leader == null ? 'no leader' : one.in_sync ? 'in sync' : 'behind';
  const maintenance = ({ draining, finished }) => !draining ? '' : finished ? ', drained' : ', draining';
  showState(cluster, retention_paused);
  replace(byId('node'),
    `This is node ${node_id} with ${counted(clients, 'client connection')}. Version ${version}, `
    + `cluster ${cluster.cluster_id}, term ${cluster.term}.`);
  replace(byId('nodes'), [table('Nodes', { count: members.length, rows: members }, [
    ['node', one => one.node_id],
    ['status', status, one => status(one) === 'in sync' ? '' : 'bad'],
    ['role', one => (one.node_id === leader ? 'leader' : one.voter ? 'voter' : 'learner')
      + maintenance(one.maintenance_status)],
    ['free disk', one => space(one.disk), one => one.disk?.is_full ? 'bad' : isLow(one.disk) ? 'warn' : ''],
    ['used', one => usage(one.disk)],
    ['clients connect to', one => name(one.kafka), 'text'],
    ['entries behind', one => count(one.lag), 'number'],
  ]), linkStatus && linkSection(linkStatus)]);
};

// ---- views ----

const overview = ({ topics, groups, subjects, transactions, writers }) => [
  table('Topics', topics, [
    ['topic', one => topicLink(one.topic), 'text'],
    ['partitions', one => count(one.partitions), 'number'],
    ['records', one => count(one.records), 'number'],
    ['size', one => size(one.bytes), 'number'],
  ], quiet('The largest. Search to find others.')),
  table('Groups', groups, [
    ['group', groupCell, 'text'],
    ['members', one => count(one.members), 'number'],
    ['lag', one => count(one.lag), 'number'],
  ], quiet('Those with the most lag. Search to find others.')),
  subjects && table('Subjects', subjects, [
    ['subject', one => link({ view: 'subject', name: one.subject }, name(one.subject)), 'text'],
    ['format', one => one.format],
    ['compatibility', one => one.compatibility],
    ['versions', one => count(one.versions), 'number'],
    ['latest id', one => one.latest_id, 'number'],
  ], quiet('The first by name. Search to find others.')),
  transactions ? table('Open transactions', transactions, [
    ['transactional id', one => name(one.transactional_id), 'text'],
    ['producer', one => `${one.producer_id}, epoch ${one.epoch}`],
    ['open for', one => since(one.since_ms), 'number'],
  ], quiet('The oldest. Search to find others.'))
    : [element('h3', {}, 'Open transactions'), note("Only the leader's page lists them.")],
  writers ? table('Writers', writers, [
    ['client id', one => one.is_link ? quiet('(the link)') : name(one.client_id), 'text'],
    ['host', one => one.host],
    ['class', one => one.class],
    ['each second', one => size(one.bytes_per_second), 'number'],
    ['waiting', one => size(one.queued_bytes), 'number'],
  ], quiet('The heaviest connections. Search to find others.'))
    : [element('h3', {}, 'Writers'), note("The leader's page shows who fills the log.")],
];

const settingValue = one => {
  if (one.value == null) return quiet('hidden');
  const number = Number(one.value);
  const unit = one.name.endsWith('.ms') ? duration : one.name.endsWith('.bytes') ? size : null;
  const meaning = unit && number === -1 ? 'no limit' : unit && number >= 1000 && number < 2 ** 53 ? unit(number) : null;
  return [name(one.value), meaning && quiet(` (${meaning})`)];
};

const topic = (seen, params) => [
  element('h2', {}, 'Topic ', name(seen.topic)),
  element('p', {}, `${counted(seen.records, 'record')}, ${size(seen.bytes)}. `,
    link({ view: 'entries', q: seen.topic }, 'Its latest log entries')),
  table('Settings', seen.settings, [
    ['setting', one => name(one.name), 'text'],
    ['value', settingValue, 'text'],
    ['source', one => one.is_set ? 'topic' : quiet('default')],
  ]),
  table('Groups', seen.groups, [
    ['group', groupCell, 'text'],
    ['lag', one => count(one.lag), 'number'],
  ], quiet('Those with the most lag.')),
  table('Partitions', seen.partitions, [
    ['partition', one => one.partition],
    ['log start offset', one => count(one.log_start_offset), 'number'],
    ['high watermark', one => count(one.high_watermark), 'number'],
    ['records', one => count(one.high_watermark - one.log_start_offset), 'number'],
    ['size', one => size(one.bytes), 'number'],
  ], pager(seen.partitions, params)),
];

const groupMembers = members => table('Members', members, [
  ['member', one => [name(one.member_id), one.instance_id == null ? null : [' as ', name(one.instance_id)]], 'text'],
  ['client id', one => name(one.client_id), 'text'],
  ['host', one => one.host.replace(/^\//, '')],
  ['partitions', one => count(one.partitions), 'number'],
]);

const groupSettings = settings => !settings?.count ? null : table('Settings', settings, [
  ['setting', one => name(one.name), 'text'],
  ['value', settingValue, 'text'],
]);

const shareGroup = (seen, params) => [
  element('h2', {}, 'Share group ', name(seen.group)),
  element('p', {}, `${seen.state ? `${seen.state}. ` : ''}Lag: ${counted(seen.lag, 'record')}.`),
  seen.letters_wait && element('p', { className: seen.owed_letters ? 'bad' : 'warn' },
    `Dead letters cannot be written: ${seen.letters_wait}. The group owes ${count(seen.owed_letters)}.`),
  seen.members ? groupMembers(seen.members) : note("Only the leader's page shows members and locks."),
  table('Queues', seen.partitions, [
    ['topic', one => topicLink(one.topic), 'text'],
    ['partition', one => one.partition, 'number'],
    ['lag', one => count(one.lag), 'number'],
    ['start', one => count(one.start_offset), 'number'],
    ['high watermark', one => count(one.high_watermark), 'number'],
    ['locked', one => count(one.locked), 'number'],
    ['backing off', one => count(one.backing_off), 'number'],
    ['owed letters', one => count(one.owed_letters), 'number'],
  ], pager(seen.partitions, params)),
  element('section', {}, element('h3', {}, 'Records so far'), grid([
    ['accepted', one => count(one.accepted), 'number'],
    ['rejected', one => count(one.rejected), 'number'],
    ['out of attempts', one => count(one.exhausted), 'number'],
    ['retries', one => count(one.failed), 'number'],
    ['dead letters', one => count(one.letters), 'number'],
    ['lost', one => count(one.lost), 'number'],
  ], [seen.totals])),
];

const consumerGroup = (seen, params) => [
  element('h2', {}, 'Group ', name(seen.group)),
  element('p', {}, `${seen.state ? `${seen.state}. ` : ''}Lag: ${counted(seen.lag, 'record')}.`),
  seen.members ? groupMembers(seen.members) : note('Members are shown once the cluster has reached feature level 1.'),
  table('Partitions', seen.partitions, [
    ['topic', one => topicLink(one.topic), 'text'],
    ['partition', one => one.partition, 'number'],
    ['lag', one => count(one.lag), 'number'],
    ['committed', one => count(one.committed_offset), 'number'],
    ['high watermark', one => count(one.high_watermark), 'number'],
    ['last commit', one => one.committed_ms == null ? '–' : `${since(one.committed_ms)} ago`, 'number'],
    ['member', one => one.member_id == null ? quiet('none') : name(one.member_id), 'text'],
  ], pager(seen.partitions, params)),
];

const group = (seen, params) =>
  [(seen.type === 'share' ? shareGroup : consumerGroup)(seen, params), groupSettings(seen.settings)];

const subject = (seen, params) => [
  element('h2', {}, 'Subject ', name(seen.subject)),
  element('p', {}, `Compatibility ${seen.compatibility}, mode ${seen.mode}.`),
  table('Versions', seen.versions, [
    ['version', one => [one.version, one.is_deleted ? quiet(' (soft-deleted)') : null]],
    ['format', one => one.format],
    ['id', one => one.id, 'number'],
    ['references', one => count(one.references), 'number'],
    ['size', one => size(one.bytes), 'number'],
  ], pager(seen.versions, params)),
];

const offsetRange = ({ first_offset: first, last_offset: last }) => {
  if (last == null) return '';
  if (first == null) return `, up to offset ${count(last)}`;
  return first === last ? `, offset ${count(last)}` : `, offsets ${count(first)}–${count(last)}`;
};

const contents = entry => {
  const more = list => list.count > list.rows.length ? [quiet(`and ${count(list.count - list.rows.length)} more`)] : [];
  const lines = (list, line) => [...list.rows.map(line), ...more(list)];
  const inline = (list, item) => list.count ? [joined(lines(list, item), ', ')] : [];
  const place = one => [topicLink(one.topic), `[${one.partition}]`];
  const { partitions, group_offsets: offsets, steps, steps_missing: missing } = entry;
  const showsAllTopics = partitions.count + offsets.count > 0 && !more(partitions).length && !more(offsets).length;
  return [
    ...entry.transactional_id == null ? [] : [[
      element('b', {}, name(entry.transactional_id)), steps ? quiet(` with ${counted(steps, 'earlier step')}`) : null,
    ]],
    ...showsAllTopics ? [] : inline(entry.topics, topicLink),
    ...inline(entry.names, /^(group_members|share_|dead_letters|atomic_write)/.test(entry.kind) ? groupLink : name),
    ...lines(partitions, one => [place(one), `: ${counted(one.records, 'record')}${offsetRange(one)}`]),
    ...missing ? [quiet(`The records of ${counted(missing, 'step')} are too far back to be counted.`)] : [],
    ...lines(offsets, one => ['group ', groupLink(one.group), ' commits ', place(one), ` at ${count(one.offset)}`]),
  ].map(line => element('div', {}, line));
};

const entries = (seen, { before, ...params }) => [
  element('h2', {}, before ? `Log entries before ${count(Number(before))}` : 'Latest log entries'),
  element('nav', {},
    before ? link(params, 'Latest') : null,
    seen.older == null ? null : link({ ...params, before: seen.older }, 'Older')),
  grid([
    ['index', one => count(one.index), 'number'],
    ['kind', one => one.kind.replaceAll('_', ' ')],
    ['contents', contents, 'text'],
    ['size', one => one.bytes ? size(one.bytes) : '–', 'number'],
    ['time (UTC)', one => clock(one.time_ms), 'number'],
  ], seen.rows) ?? note('No entries found.'),
  seen.older == null ? note("This node's log has no older entries. Checkpoints remove them.") : null,
];

// Each view has a route, the parameters that it passes on, and a function that draws the answer.
const VIEWS = new Map([
  ['overview', ['search', ['q'], overview]],
  ['topic', ['topic', ['name', 'skip'], topic]],
  ['group', ['group', ['name', 'skip'], group]],
  ['subject', ['subject', ['name', 'skip'], subject]],
  ['entries', ['entries', ['q', 'before'], entries]],
]);

// ---- requests ----

const selected = () => {
  const params = Object.fromEntries(new URLSearchParams(location.hash.slice(1)));
  return { ...params, view: VIEWS.has(params.view) ? params.view : 'overview' };
};

const get = async (route, params = []) => {
  // The page's own URL may hold a user and a password, which fetch refuses.
  const url = new URL(`v1/overview/${route}?${new URLSearchParams(params)}`, location.origin + location.pathname);
  const answer = await fetch(url, { signal: AbortSignal.timeout(TIMEOUT_MS) });
  const seen = await answer.json().catch(() => ({ message: `HTTP status ${answer.status}` }));
  if (!answer.ok) throw Object.assign(new Error(seen.message), { status: answer.status });
  return seen;
};

const loadNodes = async () => {
  try {
    showNodes(await get('nodes'));
    byId('nodes').className = '';
  } catch (error) {
    byId('nodes').className = 'stale';
    byId('state').className = 'bad';
    byId('state').textContent = `This node cannot be asked: ${error.message}`;
  }
};

// The number of the latest request for a view. Answers to earlier ones are dropped.
let latest = 0;
let drawn = null;

const loadView = async () => {
  const [request, hash, params] = [++latest, location.hash, selected()];
  const [route, passed, draw] = VIEWS.get(params.view);
  const { seen, error } = await get(route, Object.entries(params).filter(([key]) => passed.includes(key)))
    .then(seen => ({ seen }), error => ({ error }));
  if (request !== latest) return;
  const keepsOld = error && error.status !== 404 && hash === drawn;
  byId('problem').hidden = !error;
  byId('problem').textContent = error ? `${keepsOld ? 'Out of date' : 'Cannot show this'}: ${error.message}` : '';
  byId('view').className = keepsOld ? 'stale' : '';
  byId('nodes').hidden = params.view !== 'overview' || Boolean(params.q);
  if (!keepsOld) replace(byId('view'), error ? [] : draw(seen, params), hash !== drawn);
  drawn = hash;
};

const navigate = () => {
  const { view, q } = selected();
  byId('search').value = q ?? '';
  for (const tab of ['overview', 'entries']) byId(`to-${tab}`).ariaCurrent = tab === view ? 'page' : null;
  loadView();
};

const poll = async load => {
  if (!document.hidden && !byId('paused').checked) await load();
  setTimeout(poll, REFRESH_MS, load);
};

let typing;
byId('search').addEventListener('input', () => {
  clearTimeout(typing);
  typing = setTimeout(() => {
    const { view, q } = selected();
    const hash = `#${new URLSearchParams({ view: view === 'entries' ? view : 'overview', q: byId('search').value })}`;
    // One search is one step of the browser's history.
    if (q == null) location.hash = hash; else location.replace(hash);
  }, 200);
});
byId('controls').addEventListener('submit', event => event.preventDefault());
addEventListener('hashchange', () => { scrollTo(0, 0); navigate(); });
navigate();
poll(loadNodes);
setTimeout(poll, REFRESH_MS, loadView);
