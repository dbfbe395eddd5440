// The latest log entries, and one commit with its input records beside its output records.

// How many ranges on each side of a commit show their records, and how many records each shows.
const RANGES_READ = 10;
const RANGE_RECORDS = 20;

const commitLink = (entry, label) => link({ view: 'entries', index: entry.index }, label);
const kind = entry => entry.kind.replaceAll('_', ' ');
const author = entry => [kind(entry), entry.transactional_id != null && [' of ', name(entry.transactional_id)]];
const place = one => [topicLink(one.topic), `[${one.partition}]`];
const reach = ring => note(ring
  ? `This node keeps the commits since ${date(ring.since_ms)?.slice(0, -4)} UTC (index ${count(ring.first_index)}).`
  : 'This node keeps no commits, because katomic.page.commits.bytes is 0.');

const offsetRange = ({ first_offset: first, last_offset: last }) => {
  if (last == null) return '';
  if (first == null) return `, up to offset ${count(last)}`;
  return first === last ? `, offset ${count(last)}` : `, offsets ${count(first)}–${count(last)}`;
};

const output = one => [place(one), offsetRange(one)];
const input = one => {
  if (one.offset == null) return ['queue ', groupLink(one.group), ' settles ', output(one)];
  if (one.last_offset != null) return ['group ', groupLink(one.group), ' consumes ', output(one)];
  return ['group ', groupLink(one.group), ' commits ', place(one), ` at ${count(one.offset)}`];
};

const contents = entry => {
  const more = list => list.count > list.rows.length ? [quiet(`and ${count(list.count - list.rows.length)} more`)] : [];
  const lines = (list, line) => [...list.rows.map(line), ...more(list)];
  const inline = (list, item) => list.count ? [joined(lines(list, item), ', ')] : [];
  const { partitions, group_offsets: offsets, steps, steps_missing: missing } = entry;
  const showsAllTopics = partitions.count + offsets.count > 0 && !more(partitions).length && !more(offsets).length;
  const title = entry.transactional_id == null ? [] : [[
    element('b', {}, name(entry.transactional_id)), steps ? quiet(` with ${counted(steps, 'earlier step')}`) : null,
  ]];
  const effects = entry.inputs ? [
    ...lines(entry.inputs, input), ...lines(entry.outputs, one => ['writes ', output(one)]),
  ] : [
    ...showsAllTopics ? [] : inline(entry.topics, topicLink),
    ...inline(entry.names, /^(group_members|share_|dead_letters|atomic_write)/.test(entry.kind) ? groupLink : name),
    ...lines(partitions, one => [place(one), `: ${counted(one.records, 'record')}${offsetRange(one)}`]),
    ...missing ? [quiet(`The records of ${counted(missing, 'step')} are too far back to be counted.`)] : [],
    ...lines(offsets, one => ['group ', groupLink(one.group), ' commits ', place(one), ` at ${count(one.offset)}`]),
  ];
  return [...title, ...effects].map(line => element('div', {}, line));
};

const entryList = (seen, { before, ...params }, denial) => [
  element('h2', {}, before ? `Log entries before ${count(Number(before))}` : 'Latest log entries'),
  seen.ring === undefined ? denial : reach(seen.ring),
  element('nav', {},
    before ? link(params, 'Latest') : null,
    seen.older == null ? null : link({ ...params, before: seen.older }, 'Older')),
  grid([
    ['index', one => one.inputs ? commitLink(one, count(one.index)) : count(one.index), 'number'],
    ['kind', one => one.inputs ? commitLink(one, kind(one)) : kind(one)],
    ['contents', contents, 'text'],
    ['size', one => one.bytes ? size(one.bytes) : '–', 'number'],
    ['time (UTC)', one => clock(one.time_ms), 'number'],
  ], seen.rows) ?? note('No entries found.'),
  seen.older == null ? note("This node's log has no older entries. Checkpoints remove them.") : null,
];

const rangeRecords = async (range, isRead, visit) => {
  const { topic, partition, first_offset: first, last_offset: last } = range;
  if (topic == null) return null;
  const params = { topic, partition, from: `${first}:${last + 1}`, ...reading(visit.params) };
  const all = element('p', {}, link({ view: 'records', ...params }, 'All records of this range'));
  if (!isRead || visit.isOver) return all;
  const seen = await fixedRecords(visit, { ...params, limit: RANGE_RECORDS });
  const { tiered, gone, open } = seen.progress;
  return [
    seen.records.map(one => recordRow(one, params)), omissions(seen.progress, visit.params), seen.cursor && all,
    !(seen.records.length + tiered + gone + open) && note('These offsets hold no records now.'),
  ];
};

const commitSide = async (title, list, line, visit) => {
  const ranges = [];
  // In turn, because a node serves only two requests for records at once.
  for (const range of list.rows.filter(one => one.last_offset != null)) {
    const isRead = ranges.length < RANGES_READ;
    const isFirst = range.offset != null && range.previous_offset == null;
    ranges.push(element('div', { className: 'range' }, element('p', {}, line(range)),
      isFirst && note("This is the group's first commit here, so it may have begun later in this range."),
      await rangeRecords(range, isRead, visit).catch(error => obstacle('these records', error, visit))));
  }
  // Many workers commit all of their partitions, also those without new records.
  const idle = list.rows.filter(one => one.last_offset == null).map(one => element('div', {}, line(one)));
  return element('section', { id: title.toLowerCase() }, element('h3', {}, title), list.count ? ranges : note('None.'),
    idle.length > 0 && [note('Offsets that consumed nothing:'), idle]);
};

const commit = async (params, visit) => {
  await requireAccess();
  const { rows: [entry], ring } = await get('entries', pick(params, 'index', 'skip'));
  const { inputs, outputs } = entry;
  const longer = inputs?.count > outputs?.count ? inputs : outputs;
  return [
    element('h2', {}, `${inputs ? 'Commit' : 'Log entry'} ${count(entry.index)}: `, author(entry)),
    entry.time_ms != null && note(`${date(entry.time_ms)} UTC`),
    entry.is_partial && fault('Some outputs are missing: this node did not keep their offsets.'),
    longer?.count > ROWS && pager(longer, params),
    inputs
      ? element('div', { className: 'sides' },
        await commitSide('Inputs', inputs, input, visit), await commitSide('Outputs', outputs, output, visit))
      : [contents(entry), notice('This node has not kept inputs and outputs for this entry.')],
    reach(ring),
  ];
};

const entries = async (params, visit) => {
  if (params.index) return commit(params, visit);
  const denial = await requireAccess().catch(error => obstacle("a commit's records", error, visit));
  return entryList(await get('entries', { ...pick(params, 'q', 'before'), purged: `${!denial}` }), params, denial);
};
