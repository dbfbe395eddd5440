// Selects the view and refreshes it. The URL's fragment holds all of its parameters, so every view has a link.

const REFRESH_MS = 2000;

// A view that draws the answer of one route, to which it passes some parameters.
const plain = (route, passed, draw) => async params => draw(await get(route, pick(params, ...passed)), params);

// Each view has a tab, and a function that loads and draws it.
const VIEWS = new Map([
  ['overview', ['overview', plain('search', ['q'], overview)]],
  ['topic', [null, plain('topic', ['name', 'skip'], topic)]],
  ['group', [null, group]],
  ['subject', [null, plain('subject', ['name', 'skip'], subject)]],
  ['entries', ['entries', entries]],
  ['records', ['records', records]],
  ['record', ['records', record]],
  ['schema', ['records', schema]],
]);

// The time that the reader spends at one URL. Answers that arrive after it are dropped.
class Visit {
  hash = location.hash;
  params = Object.fromEntries(new URLSearchParams(this.hash.slice(1)));
  kept = new Map();
  isOver = false;
  hasFailedLogin = false;
  #isDrawn = false;
  #isLoading = false;

  constructor() {
    if (!VIEWS.has(this.params.view)) this.params.view = 'overview';
  }

  async refresh() {
    if (this.#isLoading) return;
    this.#isLoading = true;
    try {
      this.show(await VIEWS.get(this.params.view)[1](this.params, this));
    } catch (error) {
      this.show(error.access ? obstacle('records and commits', error, this) : [], error);
    }
    this.#isLoading = false;
  }

  show(children, error) {
    if (this.isOver) return;
    const hasFailed = Boolean(error) && !error.access;
    const keepsOld = hasFailed && isTransient(error) && this.#isDrawn;
    byId('problem').hidden = !hasFailed;
    replace(byId('problem'), hasFailed && [keepsOld ? 'Out of date: ' : 'Cannot show this: ', escaped(error.message)]);
    byId('view').className = keepsOld ? 'stale' : '';
    byId('nodes').hidden = byId('charts').hidden = this.params.view !== 'overview' || Boolean(this.params.q);
    // An election takes access away for a moment, which must not take the form from someone who types.
    finder.hidden = this.params.view !== 'records' || Boolean(error?.access) && !finder.matches(':focus-within');
    if (keepsOld) return;
    if (!this.#isDrawn || hasFailed) byId('view').replaceChildren();
    replace(byId('view'), children);
    this.#isDrawn = !hasFailed;
  }
}

let current;
let typing;

const visitUrl = () => {
  if (current) current.isOver = true;
  current = new Visit();
  const [active] = VIEWS.get(current.params.view);
  for (const tab of byId('tabs').children) tab.ariaCurrent = tab.id === `to-${active}` ? 'page' : null;
  byId('view').className = 'loading';
  current.refresh();
};

// Follows a link or the browser's history. Only this fills the forms: they change the URL without an event, which
// would come late and undo what was typed meanwhile.
const navigate = () => {
  clearTimeout(typing);
  visitUrl();
  const { view, q } = current.params;
  byId('search').value = view === 'records' ? '' : q ?? '';
  if (view === 'records') fillFinder(current.params);
};

const submit = (params, isSameStep) => {
  history[isSameStep ? 'replaceState' : 'pushState'](null, '', `#${query(params)}`);
  visitUrl();
};

const searchNames = () => {
  const { view, q } = current.params;
  // One search is one step of the browser's history.
  submit({ view: view === 'entries' ? view : 'overview', q: byId('search').value }, q != null && view !== 'records');
};

const poll = async load => {
  if (!document.hidden && !byId('paused').checked) await load();
  setTimeout(poll, REFRESH_MS, load);
};

byId('search').addEventListener('input', () => {
  clearTimeout(typing);
  typing = setTimeout(searchNames, TYPING_MS);
});
finder.addEventListener('submit', () => submit(finderParams(), `#${query(finderParams())}` === location.hash));
addEventListener('submit', event => event.preventDefault());
addEventListener('hashchange', () => { scrollTo(0, 0); navigate(); });
navigate();
poll(loadNodes);
poll(loadActivity);
setTimeout(poll, REFRESH_MS, () => { current.refresh(); });
