// A group's lag over time, its rates, and its next record.

const shape = (tag, attributes, ...children) => {
  const made = document.createElementNS('http://www.w3.org/2000/svg', tag);
  for (const attribute of Object.entries(attributes)) made.setAttribute(...attribute);
  made.append(...children);
  return made;
};

// The drawing stretches to any width, so its labels are outside it.
const lagChart = ({ samples, lag, now_ms: now }) => {
  const points = [...samples, { time_ms: now, lag }];
  const span = Math.max(1, Math.ceil((now - points[0].time_ms) / 6e4)) * 6e4;
  const peak = Math.max(...points.map(one => one.lag));
  const unit = 2 * 10 ** Math.max(0, Math.floor(Math.log10(peak / 4)));
  const top = Math.max(1, Math.ceil(peak / unit)) * unit;
  const runs = [[]];
  for (const one of points) {
    if (one.lag == null) runs.push([]);
    else runs.at(-1).push([1 - (now - one.time_ms) / span, 1 - one.lag / top].map(part => (100 * part).toFixed(2)));
  }
  const path = (className, end) => shape('path', {
    class: className, d: runs.filter(run => run.length).map(run => `M${run.join('L')}${end(run)}`).join(''),
  });
  const labels = (className, texts) => element('div', { className }, texts.map(quiet));
  const summary = `Lag in the last ${duration(span)}: at most ${count(peak)}`;
  return element('div', { className: 'chart' },
    labels('y', [top, top / 2, 0].map(count)),
    shape('svg', { viewBox: '0 0 100 100', preserveAspectRatio: 'none', role: 'img', 'aria-label': summary },
      shape('path', { class: 'rules', d: 'M0,0H100M0,50H100M0,100H100' }),
      path('area', run => `V100H${run[0][0]}Z`), path('line', () => 'h0')),
    labels('x', [`${duration(span)} ago`, `${duration(span / 2)} ago`, 'now']));
};

// Returns the age of the oldest of the next records, and a link to it.
const nextRecord = async ({ next, now_ms: now }, visit) => {
  const found = [];
  for (const { topic, partition, offset } of next) {
    const params = { topic, partition, from: offset };
    const seen = await fixedRecords(visit, { ...params, limit: 1 });
    if (seen.progress.tiered) return ['–', link({ view: 'records', ...params, tiered: true }, 'In tiered storage')];
    found.push(...seen.records);
  }
  const [oldest] = found.filter(one => date(one.timestamp)).sort((one, other) => one.timestamp - other.timestamp);
  if (oldest) return [duration(Math.max(0, now - oldest.timestamp)), recordLink(oldest)];
  return ['–', found.length ? recordLink(found[0]) : quiet('none waits')];
};

const NO_HISTORY = {
  none: 'No samples yet. This node samples the 1,000 groups with the most lag every 10 s.',
  forbidden: 'The history is hidden, because the group also consumes a topic that you may not read.',
};

const lagFigures = async (group, visit) => {
  await requireAccess();
  const seen = await get('lag', { name: group });
  const next = await nextRecord(seen, visit).catch(error => ['–', fault(error.message)]);
  const figure = (title, value, detail) => element('div', {}, quiet(title), element('b', {}, value), detail);
  const unknown = seen.history === 'forbidden' ? '–' : 'measuring';
  const rate = value => value == null ? [unknown] : [
    `${value.toLocaleString('en', { maximumSignificantDigits: 3 })}/s`, quiet(`over ${duration(seen.rates_window_ms)}`),
  ];
  const trend = {
    caught_up: 'caught up', catching_up: duration(seen.catch_up_ms), unknown,
    not_catching_up: element('span', { className: 'warn' }, 'not catching up'),
  };
  return [
    element('div', { className: 'figures' },
      figure('Produced', ...rate(seen.produced_per_second)), figure('Consumed', ...rate(seen.consumed_per_second)),
      figure('Time to catch up', trend[seen.trend]), figure('Age of the next record', ...next)),
    seen.history === 'shown' ? lagChart(seen) : note(NO_HISTORY[seen.history]),
  ];
};

const lagSection = async (group, visit) => element('section', {}, element('h3', {}, 'Lag over time'),
  await lagFigures(group, visit).catch(error => obstacle('the lag over time', error, visit)));
