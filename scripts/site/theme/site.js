// Site search. The search library and the page text are loaded on the first keystroke.
const root = document.currentScript.src;
const search = document.querySelector('search');
const [input, list] = search.children;
const RESULTS_MAX = 10;
/** Ranks the guides above the many small sections of the reference. */
const boostDocument = (url) => (url.includes('/reference/') ? 0.4 : 1);
let index;

function element(name, properties, ...children) {
  const node = Object.assign(document.createElement(name), properties);
  node.append(...children);
  return node;
}

function load(name) {
  return new Promise((onload, onerror) => {
    document.head.append(element('script', { src: new URL(name, root), onload, onerror }));
  });
}

async function buildIndex() {
  await Promise.all([load('minisearch.js'), load('sections.js')]);
  const miniSearch = new window.MiniSearch({ fields: ['title', 'text'], storeFields: ['title', 'page'] });
  miniSearch.addAll(window.sections);
  return miniSearch;
}

input.addEventListener('input', async () => {
  index ??= buildIndex();
  const results = (await index).search(input.value, {
    prefix: true,
    combineWith: 'AND',
    boost: { title: 3 },
    boostDocument,
  });
  const items = results
    .slice(0, RESULTS_MAX)
    .map(({ id, title, page }) => element('a', { href: new URL(id, root) }, title, element('small', {}, page)));
  if (items.length === 0 && input.value.trim() !== '') items.push('No results');
  list.replaceChildren(...items.map((item) => element('li', {}, item)));
});
input.addEventListener('keydown', ({ key }) => key === 'Enter' && list.querySelector('a')?.click());
document.addEventListener('click', ({ target }) => target !== input && list.replaceChildren());
search.hidden = false;

// Scroll the menu to the current page, because the menu may be taller than the window.
const current = document.querySelector('[aria-current]');
const menu = document.querySelector('.menu');
if (current !== null) menu.scrollTop = current.offsetTop + 3 * current.offsetHeight - menu.clientHeight;
