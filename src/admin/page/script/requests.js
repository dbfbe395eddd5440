// Requests to this node, and the states in which it shows no records.

const TIMEOUT_MS = 10000;
// A request for records may wait 10 s for its turn, and a minute for the store.
const RECORDS_TIMEOUT_MS = 75000;

// The page's own URL may hold a user and a password, which fetch refuses.
const address = (route, params) =>
  new URL(`v1/overview/${route}?${query(params)}`, location.origin + location.pathname);

// Keys and values arrive as strings, and are never parsed: that would round their 64-bit numbers.
const get = async (route, params = {}) => {
  const signal = AbortSignal.timeout(route === 'records' ? RECORDS_TIMEOUT_MS : TIMEOUT_MS);
  const answer = await fetch(address(route, params), { signal });
  if (answer.ok) return answer.json();
  const { message } = await answer.json().catch(() => ({ message: `HTTP status ${answer.status}` }));
  throw Object.assign(new Error(message), { status: answer.status });
};

const isTransient = error => [undefined, 429, 503].includes(error.status);

// Call it before any route that needs a login, whose refusal would make the browser ask for a password.
const requireAccess = async () => {
  const access = await get('access');
  replace(byId('user'), access.principal == null ? [] : ['Logged in as ', name(access.principal), '.']);
  if (access.records !== 'shown') throw Object.assign(new Error(access.reason), { access: access.records });
};

const logIn = async visit => {
  // It has no timeout, because the browser waits for the password.
  const answer = await fetch(address('login', {})).catch(() => null);
  visit.hasFailedLogin = !answer?.ok;
  visit.refresh();
};

// Says why `what` is not shown.
const obstacle = (what, error, visit) => {
  if (error.access === 'login') {
    return notice(button('Log in', () => logIn(visit)), ` to see ${what}. `,
      visit.hasFailedLogin && element('span', { className: 'bad' }, 'The login has failed.'));
  }
  const text = `Cannot show ${what}: ${escaped(error.message)}.`;
  return error.access ? notice(text) : element('p', { className: 'bad' }, text);
};

// Loads what does not change only once in a visit.
const once = async (visit, params, load) => {
  const key = query(params);
  if (visit.kept.size > ROWS) visit.kept.clear();
  if (!visit.kept.has(key)) visit.kept.set(key, await load());
  return visit.kept.get(key);
};

// Returns the first answer that has records, or the last one.
const firstRecords = async (visit, params) => {
  let seen;
  do seen = await get('records', { ...params, cursor: seen?.cursor });
  while (!seen.records.length && seen.cursor && !visit.isOver);
  return seen;
};

const fixedRecords = async (visit, params) => {
  const seen = await once(visit, params, () => firstRecords(visit, params));
  // The records may be yet to come.
  if (!seen.records.length || seen.progress.open) visit.kept.delete(query(params));
  return seen;
};
