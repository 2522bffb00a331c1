// Markdown as GitHub shows it, with the same anchors, so that one link is right in both places.
import Slugger from 'github-slugger';
import hljs from 'highlight.js';
import MarkdownIt from 'markdown-it';

const markdown = new MarkdownIt({
  highlight: (code, language) => (hljs.getLanguage(language) ? hljs.highlight(code, { language }).value : ''),
});
// What is wider than a phone scrolls by itself, also by keyboard.
markdown.renderer.rules.table_open = () => '<div class="wide" tabindex="0"><table>';
markdown.renderer.rules.table_close = () => '</table></div>';

function textOf(token) {
  return token.children?.map((child) => (child.type === 'softbreak' ? ' ' : child.content)).join('') ?? token.content;
}

/**
 * @param relink - for the address of a link or picture, gives its `url` in the site, and its `title` in the menu
 * @returns the HTML, and for each heading its `id`, `level`, `title` and the `text` below it
 */
export function render(source, relink) {
  const tokens = markdown.parse(source, {});
  const slugger = new Slugger();
  const sections = [];
  for (const [i, token] of tokens.entries()) {
    if (token.type === 'heading_open') {
      const title = textOf(tokens[i + 1]);
      const id = slugger.slug(title);
      token.attrSet('id', id);
      sections.push({ id, level: token.markup.length, title, text: '' });
    } else if (token.content !== '' && sections.length > 0) sections.at(-1).text += `${textOf(token)} `;
    for (const [at, child] of token.children?.entries() ?? []) {
      const name = { link_open: 'href', image: 'src' }[child.type];
      if (name === undefined) continue;
      const { url, title } = relink(child.attrGet(name));
      child.attrSet(name, url);
      // Readers of the site see no file names.
      const label = token.children[at + 1];
      if (title !== undefined && /^\S+\.md$/.test(label.content)) label.content = title;
    }
  }
  return { html: markdown.renderer.render(tokens, markdown.options, {}), sections };
}
