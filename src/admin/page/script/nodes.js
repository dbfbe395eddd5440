// The state of the cluster, its nodes and its link.

// The thresholds of the metric redpanda_storage_disk_free_space_alert.
const isLow = disk => disk?.free_bytes != null && disk.free_bytes < Math.max(2 * disk.min_free_bytes, 5 * 1024 ** 3);
const space = disk => disk?.free_bytes == null ? '–' : `${size(disk.free_bytes)} of ${size(disk.total_bytes)}`;
const usage = disk => {
  if (!disk?.total_bytes || disk.free_bytes == null) return '–';
  const used = 1 - disk.free_bytes / disk.total_bytes;
  const high = isLow(disk) ? 0 : 1;
  return [element('meter', { value: used, high, optimum: 0 }), `${Math.round(100 * used)}%`];
};

const showState = ({ members, leader, store, overloaded }, isPaused) => {
  const down = members.filter(one => one.is_down);
  const behind = members.filter(one => leader != null && one.voter && !one.in_sync && !one.is_down);
  const full = members.filter(one => one.disk?.is_full);
  const unfit = members.filter(one => one.unfit && !(one.unfit.cause === 'disk_full' && full.includes(one)));
  const low = members.filter(one => isLow(one.disk) && !one.disk.is_full);
  const stale = members.filter(one => leader != null && one.reads?.is_stale && !behind.includes(one));
  const isNetworkFull = members.some(one => one.reads) && members.every(one => one.is_down || one.reads?.is_full);
  const named = (label, all) => all.length ? `${label}: ${all.map(one => `node ${one.node_id}`).join(', ')}. ` : '';
  const inSync = leader != null && !behind.length && !down.some(one => one.voter);
  const isBad = !inSync || down.length || full.length || unfit.length || overloaded || store.problems.length;
  const isWarning = low.length || isPaused || store.blocked.length || stale.length || isNetworkFull;
  byId('state').className = isBad ? 'bad' : isWarning ? 'warn' : '';
  replace(byId('state'), [
    leader == null ? 'No node leads: nothing can be written. ' : `Node ${leader} leads. `,
    unfit.map(one => `Node ${one.node_id} is unfit: ${escaped(one.unfit.message)}. `),
    overloaded ? 'The cluster is overloaded: the leader stays, because the one before it was unfit for the same cause. ' : '',
    inSync ? 'All voters are in sync. ' : '', named('Down', down), named('Behind', behind), named('Low on disk', low),
    named('Too stale to serve consumers', stale), isNetworkFull ? 'Every node\'s network is full. ' : '',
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

const showNodes = ({ cluster, node_id, version, clients, retention_paused, standby, link: linkStatus }) => {
  const { members, leader } = cluster;
  const status = one => one.is_down ? 'down' : leader == null ? 'no leader' : one.in_sync ? 'in sync' : 'behind';
  const maintenance = ({ draining, finished }) => !draining ? '' : finished ? ', drained' : ', draining';
  showState(cluster, retention_paused);
  replace(byId('node'),
    `This is node ${node_id} with ${counted(clients, 'client connection')}. Version ${version}, `
    + `cluster ${cluster.cluster_id}, term ${cluster.term}.`);
  replace(byId('nodes'), [table('Nodes', { count: members.length, rows: members }, [
    ['node', one => one.node_id],
    ['status', one => status(one) + (one.unfit ? `, unfit: ${escaped(one.unfit.cause.replace('_', ' '))}` : ''),
      one => status(one) === 'in sync' && !one.unfit ? '' : 'bad'],
    ['role', one => (one.node_id === leader ? 'leader' : one.voter ? 'voter' : 'learner')
      + maintenance(one.maintenance_status)],
    ['free disk', one => space(one.disk), one => one.disk?.is_full ? 'bad' : isLow(one.disk) ? 'warn' : ''],
    ['used', one => usage(one.disk)],
    ['clients connect to', one => name(one.kafka), 'text'],
    ['entries behind', one => count(one.lag), 'number'],
    ['time behind', one => one.lag_ms == null ? '–' : duration(one.lag_ms), 'number'],
  ]), standbySection(standby, leader), readsSection(cluster), linkStatus && linkSection(linkStatus)]);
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
