// The overview, and the views of a topic, a group and a subject.

const stuckProducers = stuck => [
  table('Stuck producers', stuck, [
    ['transactional id', one => name(one.transactional_id), 'text'],
    ['client id', one => name(one.client_id), 'text'],
    ['host', one => one.host.replace(/^\//, '')],
    ['commit failed', one => `${since(one.since_ms)} ago`, 'number'],
  ], quiet('The first by name. Search to find others.')),
  element('p', { className: 'bad' },
    `These producers have not aborted a failed transaction, and may be dropping records. For each, ${stuck.rows[0].remedy}.`),
];

const overview = ({ topics, groups, subjects, transactions, writers, stuck_producers: stuck }) => [
  stuck && stuckProducers(stuck),
  table('Topics', topics, [
    ['topic', one => topicLink(one.topic), 'text'],
    ['partitions', one => count(one.partitions), 'number'],
    ['records', one => count(one.records), 'number'],
    ['size', one => size(one.bytes), 'number'],
  ], quiet('The largest. Search to find others.')),
  table('Groups', groups, [
    ['group', groupCell, 'text'],
    ['members', one => count(one.members), 'number'],
    ['lag', groupLag, 'number'],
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
  element('nav', {}, `${counted(seen.records, 'record')}, ${size(seen.bytes)}.`,
    link({ view: 'records', topic: seen.topic }, 'Browse its records'),
    link({ view: 'records', topic: seen.topic, tail: true }, 'Tail'),
    link({ view: 'entries', q: seen.topic }, 'Its latest log entries')),
  table('Settings', seen.settings, [
    ['setting', one => name(one.name), 'text'],
    ['value', settingValue, 'text'],
    ['source', one => one.is_set ? 'topic' : quiet('default')],
  ]),
  table('Groups', seen.groups, [
    ['group', groupCell, 'text'],
    ['lag', groupLag, 'number'],
  ], quiet('Those with the most lag.')),
  table('Partitions', seen.partitions, [
    ['partition', one => link({ view: 'records', topic: seen.topic, partition: one.partition }, one.partition)],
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

const shareGroup = (seen, params, lag) => [
  element('h2', {}, 'Share group ', name(seen.group)),
  element('p', {}, `${seen.state ? `${seen.state}. ` : ''}Lag: ${counted(seen.lag, 'record')}.`),
  seen.letters_wait && element('p', { className: seen.owed_letters ? 'bad' : 'warn' },
    `Dead letters cannot be written: ${seen.letters_wait}. The group owes ${count(seen.owed_letters)}.`),
  lag,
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

const consumerGroup = (seen, params, lag) => [
  element('h2', {}, 'Group ', name(seen.group)),
  seen.relayed_ms == null
    ? element('p', {}, `${seen.state ? `${seen.state}. ` : ''}Lag: ${counted(seen.lag, 'record')}.`)
    : element('p', {}, `A relay. Its delay is ${since(seen.relayed_ms)}. `,
      `State: ${seen.relay.state}${seen.relay.cause ? ` (${seen.relay.cause})` : ''}.`),
  lag,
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

const group = async (params, visit) => {
  const [seen, lag] = await Promise.all([get('group', pick(params, 'name', 'skip')), lagSection(params.name, visit)]);
  return [(seen.type === 'share' ? shareGroup : consumerGroup)(seen, params, lag), groupSettings(seen.settings)];
};

const subject = (seen, params) => [
  element('h2', {}, 'Subject ', name(seen.subject)),
  element('p', {}, `Compatibility ${seen.compatibility}, mode ${seen.mode}.`),
  table('Versions', seen.versions, [
    ['version', one => [one.version, one.is_deleted ? quiet(' (soft-deleted)') : null]],
    ['format', one => one.format],
    // A subject with a prefix has the ids of another context.
    ['id', one => seen.subject.startsWith(':') ? one.id : link({ view: 'schema', id: one.id }, one.id), 'number'],
    ['references', one => count(one.references), 'number'],
    ['size', one => size(one.bytes), 'number'],
  ], pager(seen.versions, params)),
];
