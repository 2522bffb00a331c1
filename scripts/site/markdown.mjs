// Renders Markdown with GitHub's heading anchors, so that the same link works on GitHub and on the site.
import Slugger from 'github-slugger';
import hljs from 'highlight.js';
import MarkdownIt from 'markdown-it';

const markdown = new MarkdownIt({
  highlight: (code, language) => (hljs.getLanguage(language) ? hljs.highlight(code, { language }).value : ''),
});
// Wrap tables in a focusable container, so that wide ones scroll horizontally, also with the keyboard.
markdown.renderer.rules.table_open = () => '<div class="wide" tabindex="0"><table>';
markdown.renderer.rules.table_close = () => '</table></div>';
// The browser replaces the text of a Mermaid block with a diagram (theme/diagrams.js).
const renderCodeBlock = markdown.renderer.rules.fence;
markdown.renderer.rules.fence = (tokens, i, ...rest) =>
  tokens[i].info === 'mermaid'
    ? `<div class="mermaid wide" tabindex="0">${markdown.utils.escapeHtml(tokens[i].content)}</div>`
    : renderCodeBlock(tokens, i, ...rest);

function textOf(token) {
  return token.children?.map((child) => (child.type === 'softbreak' ? ' ' : child.content)).join('') ?? token.content;
}

/**
 * Renders one Markdown document.
 *
 * @param resolveLink - Maps the target of a link or image to its `url` on the site and its `title` in the menu.
 * @returns The HTML, and one section per heading, with its `id`, `level`, `title` and `text`.
 */
export function render(source, resolveLink) {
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
    for (const [childIndex, child] of token.children?.entries() ?? []) {
      const attribute = { link_open: 'href', image: 'src' }[child.type];
      if (attribute === undefined) continue;
      const { url, title } = resolveLink(child.attrGet(attribute));
      child.attrSet(attribute, url);
      // If the link text is a file name, show the page title instead.
      const label = token.children[childIndex + 1];
      if (title !== undefined && /^\S+\.md$/.test(label.content)) label.content = title;
    }
  }
  return { html: markdown.renderer.render(tokens, markdown.options, {}), sections };
}
