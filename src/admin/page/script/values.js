// Keys and values as text, and records as the rows of a list.

const FORMATS = ['auto', 'schema', 'json', 'text', 'hex', 'int16', 'int32', 'int64', 'float', 'double'];
const JSON_FORMATS = ['avro', 'protobuf', 'json-schema', 'json'];
const PREVIEW_LENGTH = 240;
const INDENT_MAX = 16;

// The parameters that say how records are read. Links between records keep them.
const reading = params => pick(params, 'key_format', 'value_format', 'tiered');

// Marks the escapes, so that they differ from a backslash in the text.
const visible = text => text.split(HIDDEN)
  .map((part, at) => at % 2 ? element('span', { className: 'escape' }, escaped(part)) : part);

// Lays out JSON, which may be cut, and leaves each token as it is.
const indented = json => {
  let depth = 0;
  const line = change => `\n${'  '.repeat(Math.max(0, Math.min(depth += change, INDENT_MAX)))}`;
  return json.replace(/"[^"\\]*(?:\\.[^"\\]*)*"?|\{\}|\[\]|[{}[\],:]|[ \t\r\n]+/gs, token => {
    if (token === '{' || token === '[') return token + line(1);
    if (token === '}' || token === ']') return line(-1) + token;
    if (token === ',') return token + line(0);
    return token === ':' ? ': ' : token[0] === '"' ? token : token.trim();
  });
};

const block = lines => element('pre', {}, joined(lines.map(visible), '\n'));
const wholeText = ({ format, text }) =>
  block(JSON_FORMATS.includes(format) ? indented(text).split('\n') : text.split(/(?<=\n)/));

const oneLine = ({ format, text }) => JSON_FORMATS.includes(format) ? text.replace(/[\t\r\n][ \t\r\n]*/g, ' ') : text;

// Returns the beginning of a text, or the place at which a search has matched.
const excerpt = (text, wanted) => {
  const match = wanted ? new RegExp(wanted.replace(/[$()*+.?[\\\]^{|}]/g, '\\$&'), 'iu').exec(text) : null;
  const [from, to] = match ? [match.index, match.index + match[0].length] : [0, 0];
  const start = to > PREVIEW_LENGTH ? Math.max(0, from - PREVIEW_LENGTH / 4) : 0;
  const end = Math.max(to, start + PREVIEW_LENGTH);
  // Compact JSON has no spaces, so its lines may break between fields.
  const piece = (...range) => text.slice(...range).split(/(?<=,)(?=")/).map(it => [visible(it), element('wbr', {})]);
  return element('code', {}, start > 0 && quiet('…'), piece(start, from),
    match && element('mark', {}, visible(match[0])), piece(to, end), end < text.length && quiet('…'));
};

const badge = text => element('span', { className: 'badge' }, text);
const fault = text => text != null && element('div', { className: 'warn' }, escaped(text));
const preview = (part, wanted) => part == null ? quiet('null') : [
  part.text === '' ? quiet('(empty)') : excerpt(oneLine(part), wanted),
  part.format !== 'text' && [' ', badge(part.format)], fault(part.error),
];

const position = ({ topic, partition, offset }) => escaped(`${topic}[${partition}] @ ${offset}`);
const recordLink = (one, params = {}) =>
  link({ view: 'record', ...pick(one, 'topic', 'partition', 'offset'), ...reading(params) }, position(one));

const recordRow = (one, params) => {
  const wanted = params.q?.toLowerCase();
  const headers = one.headers.map(it => `${it.name}: ${it.value ?? ''}`);
  const header = wanted && headers.find(it => it.toLowerCase().includes(wanted));
  const isUnread = one.error != null && !one.key && !one.value;
  return keyed(position(one), element('div', { className: 'record' },
    element('div', {}, recordLink(one, params)),
    element('div', { className: 'time quiet' }, clock(one.timestamp)),
    element('div', { className: 'key' }, !isUnread && preview(one.key, params.q)),
    element('div', { className: 'value' }, !isUnread && preview(one.value, params.q), fault(one.error),
      header && element('div', {}, quiet('header '), excerpt(header, params.q)))));
};

// Says which of the wanted offsets were not read.
const omissions = ({ tiered, gone, open }, params) => [
  tiered > 0 && notice(`Only in tiered storage, and not read: ${counted(tiered, 'offset')}. `,
    link({ ...params, tiered: true }, 'Read tiered storage too')),
  gone > 0 && note(`Already deleted: ${counted(gone, 'offset')}.`),
  open > 0 && note(`Held back by an open transaction: ${counted(open, 'offset')}.`),
];
