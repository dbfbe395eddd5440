// One record with its commits, and the text of a schema.

const KEY_BYTES_MAX = 1024;

const partSection = (title, part, one, params) => {
  const [seen, option] = [one[part], `${part}_format`];
  if (seen == null) return [element('h3', {}, title), note(one.error ? 'Not read.' : 'null')];
  const chosen = params[option] || 'auto';
  const download = (format, label) => element('a', {
    href: address('record', { ...pick(params, 'topic', 'partition', 'offset', 'tiered'), part, format }), download: '',
  }, label);
  const onchange = event => go({ ...params, [option]: event.target.value });
  return element('section', { id: part },
    element('nav', { className: 'title' }, element('h3', {}, title),
      element('span', {}, badge(seen.format), ' ', quiet(size(seen.bytes))),
      seen.schema != null &&
        link({ view: 'schema', id: seen.schema, topic: seen.schema_topic ?? one.topic, part }, `Schema ${seen.schema}`),
      download('raw', 'Download'), !seen.error && seen.format !== 'text' && download(chosen, 'Download as text'),
      element('select', { ariaLabel: `Format of the ${part}`, onchange },
        FORMATS.map(format => element('option', { defaultSelected: format === chosen }, format)))),
    fault(seen.error), seen.text === '' ? note('(empty)') : wholeText(seen),
    seen.is_cut && note('This is only the beginning. A download has all of it.'));
};

const headerTable = (rows, more) => table('Headers', { count: rows.length + more, rows }, [
  ['header', one => element('code', {}, visible(one.name)), 'text'],
  ['value', one => one.value == null ? quiet('null') : [
    element('code', {}, visible(one.value)), one.is_cut && quiet('…'), one.format === 'hex' && [' ', badge('hex')],
  ], 'text'],
]);

const topicsOf = list => [...new Set(list.rows.map(it => it.topic).filter(topic => topic != null))];

// Links to a search for the record's key in the topics of its commits.
const sameKey = (one, commits, params) => {
  const { key } = one;
  const topic = topicsOf({ rows: [one, ...commits.flatMap(it => [...it.inputs.rows, ...it.outputs.rows])] });
  const search = { view: 'records', topic: topic.slice(0, ROWS), key: key?.text, ...pick(params, 'key_format') };
  return key?.bytes > 0 && new Blob([key.text]).size <= KEY_BYTES_MAX && link(search, 'Records with this key');
};

const recordCommits = ({ rows, older, ring }, params) => {
  const side = (title, commits, word, other, none) => element('section', {}, element('h3', {}, title),
    commits.map(commit => element('p', {}, commitLink(commit, `Commit ${count(commit.index)}`), ': ', author(commit),
      topicsOf(commit[other]).length > 0 && [`, ${word} `, joined(topicsOf(commit[other]).map(name), ', ')])),
    !commits.length && note(older == null && !params.before ? none : 'None of the commits that were searched.'));
  return [
    ring && element('div', { className: 'sides' },
      side('Written by', rows.filter(it => it.wrote), 'from', 'inputs',
        'A plain produce, or a commit that is not kept.'),
      side('Consumed by', rows.filter(it => it.consumed), 'into', 'outputs',
        'No kept commit. Plain offset commits are not kept.')),
    element('nav', {},
      params.before && link({ ...params, before: null }, 'Latest commits'),
      older != null && link({ ...params, before: older }, 'Search older commits')),
    reach(ring),
  ];
};

const record = async (params, visit) => {
  const { topic, partition, offset } = params;
  if (!topic || ![partition, offset].every(number => /^\d+$/.test(number))) {
    throw Object.assign(new Error('a record needs a topic, a partition and an offset'), { status: 400 });
  }
  await requireAccess();
  const source = { topic, partition, ...reading(params) };
  const from = `${offset}:${BigInt(offset) + 1n}`;
  const { records: [one], progress } = await fixedRecords(visit, { ...source, from });
  const commits = await get('entries', pick(params, 'topic', 'partition', 'offset', 'before'))
    .catch(error => ({ error, rows: [] }));
  return [
    element('h2', {}, 'Record ', topicLink(topic), `[${partition}] @ ${offset}`),
    element('nav', {}, one && quiet(date(one.timestamp) ? `${date(one.timestamp)} UTC` : 'No timestamp'),
      link({ view: 'records', ...source, from: offset }, 'Records from here on'),
      one && sameKey(one, commits.rows, params)),
    omissions(progress, params),
    !one && !progress.tiered && notice('This node has no committed record at this offset.'),
    element('div', {}, commits.error ? obstacle('its commits', commits.error, visit) : recordCommits(commits, params)),
    one && [
      fault(one.error), partSection('Key', 'key', one, params), partSection('Value', 'value', one, params),
      headerTable(one.headers, one.headers_left_out),
    ],
  ];
};

const schema = async (params, visit) => {
  await requireAccess();
  const seen = await once(visit, params, () => get('schema', pick(params, 'id', 'topic', 'part')));
  const version = [['subject', one => name(one.subject), 'text'], ['version', one => one.version, 'number']];
  const listed = (title, rows, columns) => rows.length > 0 && table(title, { count: rows.length, rows }, columns);
  return [
    element('h2', {}, `Schema ${seen.id} `, badge(seen.type.toLowerCase())),
    note([`GUID ${seen.guid}`, seen.context !== '.' && [', context ', name(seen.context)]]),
    block((seen.type === 'PROTOBUF' ? seen.schema.replaceAll('\t', '  ') : indented(seen.schema)).split(/\r?\n/)),
    listed('References', seen.references, [['name', one => name(one.name), 'text'], ...version]),
    listed('Versions', seen.versions, version),
  ];
};
