// The cluster's commits a second and their latency, with its leader changes.

// The latest changes that the text below the charts names. The charts mark all.
const CHANGES_NAMED = 5;

const precise = value => value.toLocaleString('en', { maximumSignificantDigits: 3 });

// A line is the name of a field of the points, and its class. It has a gap where a point or its value is missing.
const activityChart = (seen, id, title, legend, lines) => {
  const { points, leader_changes: changes, now_ms: now, span_ms: span, interval_ms: interval } = seen;
  const peak = Math.max(0, ...points.flatMap(one => lines.map(([field]) => one[field] ?? 0)));
  const unit = 2 * 10 ** Math.floor(Math.log10((peak || 2) / 4));
  const top = Math.ceil((peak || 2) / unit) * unit;
  const x = time => Math.max(0, 100 * (1 - (now - time) / span)).toFixed(2);
  const line = ([field, className]) => shape('path', {
    class: className,
    d: points.map((one, at) => {
      if (one[field] == null) return '';
      const isJoined = points[at - 1]?.[field] != null && one.time_ms - points[at - 1].time_ms <= interval;
      return `${isJoined ? 'L' : 'M'}${x(one.time_ms)},${(100 * (1 - one[field] / top)).toFixed(2)}h0`;
    }).join(''),
  });
  const mark = one => shape('path', { class: 'change', d: `M${x(one.time_ms)},0V100` },
    shape('title', {}, `Node ${one.to} leads`));
  const labels = (className, texts) => element('div', { className }, texts.map(quiet));
  const summary = `${title} in the last ${duration(span)}: at most ${precise(peak)}`;
  return element('div', { id },
    element('p', {}, element('b', {}, title), ' ', legend),
    element('div', { className: 'chart' },
      labels('y', [top, top / 2, 0].map(precise)),
      shape('svg', { viewBox: '0 0 100 100', preserveAspectRatio: 'none', role: 'img', 'aria-label': summary },
        shape('path', { class: 'rules', d: 'M0,0H100M0,50H100M0,100H100' }), ...changes.map(mark), ...lines.map(line)),
      labels('x', [`${duration(span)} ago`, `${duration(span / 2)} ago`, 'now'])));
};

const activitySection = seen => {
  const { points, leader_changes: changes, now_ms: now, interval_ms: interval } = seen;
  const latest = points.findLast(one => now - one.time_ms <= interval);
  const key = (className, label, value) =>
    element('span', { className: `legend ${className}` }, label, value == null ? '' : ` ${precise(value)}`);
  const change = one => `node ${one.from} to node ${one.to}, ${duration(Math.round((now - one.time_ms) / 1000) * 1000)} ago`;
  return element('section', { id: 'activity' },
    element('h3', {}, 'Commits'),
    points.length ? element('div', { className: 'sides' },
      activityChart(seen, 'commit-rate', 'Commits a second', latest && key('', 'now', latest.commits_per_second),
        [['commits_per_second', 'line']]),
      activityChart(seen, 'commit-latency', 'Latency, ms',
        [key('', 'mean', latest?.mean_ms), ' ', key('slowest', 'slowest', latest?.slowest_ms)],
        [['slowest_ms', 'line slowest'], ['mean_ms', 'line']]))
      : note('No samples yet. The leader takes one each second.'),
    changes.length > 0 && element('p', {}, key('change', `${counted(changes.length, 'leader change')}:`),
      ` ${changes.slice(-CHANGES_NAMED).reverse().map(change).join('; ')}${changes.length > CHANGES_NAMED ? '; …' : '.'}`));
};

const loadActivity = async () => {
  if (byId('charts').hidden) return;
  try {
    replace(byId('charts'), activitySection(await get('activity')));
    byId('charts').className = '';
  } catch {
    // The line at the top says why this node cannot be asked.
    byId('charts').className = 'stale';
  }
};
