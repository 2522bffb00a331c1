// The search. Its library and the text of all pages are loaded when somebody begins to type.
const root = document.currentScript.src;
const search = document.querySelector('search');
const [input, list] = search.children;
const RESULTS_MAX = 10;
let index;

function element(name, properties, ...children) {
  const made = Object.assign(document.createElement(name), properties);
  made.append(...children);
  return made;
}

function load(name) {
  return new Promise((onload, onerror) => {
    document.head.append(element('script', { src: new URL(name, root), onload, onerror }));
  });
}

async function makeIndex() {
  await Promise.all([load('minisearch.js'), load('sections.js')]);
  const made = new window.MiniSearch({ fields: ['title', 'text'], storeFields: ['title', 'page'] });
  made.addAll(window.sections);
  return made;
}

input.addEventListener('input', async () => {
  index ??= makeIndex();
  const found = (await index).search(input.value, { prefix: true, combineWith: 'AND', boost: { title: 3 } });
  const items = found
    .slice(0, RESULTS_MAX)
    .map(({ id, title, page }) => element('a', { href: new URL(id, root) }, title, element('small', {}, page)));
  if (items.length === 0 && input.value.trim() !== '') items.push('Nothing found');
  list.replaceChildren(...items.map((item) => element('li', {}, item)));
});
input.addEventListener('keydown', ({ key }) => key === 'Enter' && list.querySelector('a')?.click());
document.addEventListener('click', ({ target }) => target !== input && list.replaceChildren());
search.hidden = false;

// The menu may be longer than the window.
const current = document.querySelector('[aria-current]');
const menu = document.querySelector('.menu');
if (current !== null) menu.scrollTop = current.offsetTop + 3 * current.offsetHeight - menu.clientHeight;
