// What each node sends to consumers, and why connections have moved.

// The reasons of katomic_reader_moves_total.
const MOVES = new Map([
  ['network_full', 'sent to a follower: this node\'s network was full'],
  ['rack', 'sent to a follower in the client\'s rack'],
  ['no_progress', 'came back from a follower without a record: can clients reach every node?'],
  ['stale', 'sent back: this node was stale'],
  ['light', 'sent back: little was read for a minute'],
  ['stopping', 'sent back: this node was stopping or in maintenance'],
  ['past_end', 'sent back: this node did not have the offset yet'],
  ['not_allowed', 'sent back: a setting or a quota keeps the client on the leader'],
]);

const networkUse = ({ is_full, limit_bytes_per_second: limit }) =>
  (is_full ? 'full' : 'not full') + (limit == null ? '' : `, paced at ${size(limit)}/s`);

const moveLines = ({ moves }) => {
  const lines = Object.entries(moves).filter(([, number]) => number > 0).map(([reason, number]) =>
    element('div', {}, `${count(number)} ${MOVES.get(reason) ?? `moved: ${escaped(reason)}`}`));
  return lines.length ? lines : 'none';
};

const readsSection = ({ members, leader }) => {
  const status = ({ node_id, reads, disk, is_down }) => {
    if (!reads) return is_down || !disk ? 'no report' : 'older release';
    if (node_id === leader) return 'leader';
    return reads.is_stale ? 'stale' : reads.takes_readers ? 'fresh' : 'fresh, takes no moves';
  };
  const reported = cell => one => one.reads ? cell(one.reads) : '–';
  return element('section', { id: 'reads' },
    element('h3', {}, 'Reads'),
    grid([
      ['node', one => one.node_id],
      ['state', status, one => one.reads?.is_stale ? 'warn' : ''],
      ['readers', reported(reads => count(reads.readers)), 'number'],
      ['rate', reported(reads => `${size(reads.bytes_per_second)}/s`), 'number'],
      ['sent', reported(reads => size(reads.sent_bytes)), 'number'],
      ['network', reported(networkUse), one => one.reads?.is_full ? 'warn' : ''],
      ['connections moved since its start', reported(moveLines), 'text'],
    ], members));
};
