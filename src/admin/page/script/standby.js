// Whether a crash of the leader would abort transactions, and what this node has recovered as a new leader.

const LOGGED_BECAUSE = new Map([
  ['staging', 'katomic.txn.staging is "replicated"'],
  ['feature_level', 'the standby needs feature level 5'],
  ['voters_change', 'the voters are changing'],
  ['single_node', 'a single node has no standby'],
  ['two_voters', 'the standby needs three voters'],
  ['missing_voters', 'too few voters hold the standby'],
]);

const protectionLine = ({ protection, reason, holders, bytes }, leader) => {
  const line = (className, ...text) => element('p', { className }, text);
  const because = LOGGED_BECAUSE.get(reason);
  switch (protection) {
    case 'standby':
      return line('', `Protected by the standby on nodes ${holders.join(', ')}, which holds ${size(bytes)}. `,
        'A crash of the leader aborts no transaction.');
    case 'log':
      return line(reason === 'missing_voters' ? 'warn' : '', `Protected by the log, because ${because}. `,
        'A crash of the leader aborts no transaction, but each takes more log entries, because its writes are synced '
        + 'before its commit.');
    case 'draining':
      return line('warn', `Not protected until the open transactions have moved to the log, because ${because}.`);
    case 'none':
      return reason === 'staging'
        ? line('warn', 'Not protected: katomic.txn.staging is "memory", so a crash of the leader aborts transactions.')
        : line('', 'Not protected: a crash of a single node in development mode aborts busy producers\' transactions. ',
          'With --mode production, it logs them.');
    default:
      return note(`Only the leader's page${leader == null ? '' : `, on node ${leader},`} `
        + 'says whether they are protected.');
  }
};

const standbySection = (standby, leader) => element('section', { id: 'standby' },
  element('h3', {}, 'Protection of transactions'),
  protectionLine(standby, leader),
  standby.recovered > 0 && element('p', {},
    `As a new leader, this node has recovered ${counted(standby.recovered, 'open transaction')} since its start.`),
  standby.lost > 0 && element('p', { className: 'bad' },
    `As a new leader, this node has lost a transaction for ${counted(standby.lost, 'producer')} since its start, `
    + 'because too few voters had the standby. Check that their applications repeated it.'));
