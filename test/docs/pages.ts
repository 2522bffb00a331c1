// Lists the documentation pages and extracts their code snippets.
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import MarkdownIt from 'markdown-it';
import { isName } from '../support/documented-names.js';
import { listFiles, readText } from '../support/sources.js';

export const PAGES = ['README.md', ...listFiles('docs', ['.md']), ...listFiles('examples', ['.md'])].filter(
  (path) => !path.includes('node_modules'),
);

export interface Snippet {
  /**
   * `name` is inline code that is not meant to be run, such as `eraft restore`. `data` is a file's content or a
   * command's output.
   */
  readonly kind: 'command' | 'program' | 'name' | 'data';
  readonly text: string;
  /** The `path:line` of the snippet's block or paragraph. */
  readonly where: string;
}

const DATA = ['text', 'json', 'toml', 'yaml', 'ini'];
const COMMAND =
  /^(\w+=\S+ )*(eraft|npx|npm|node|cargo|curl|redis-cli|export|openssl|promtool|docker|kubectl|systemctl|journalctl|sudo) /;

/** Splits a shell block into commands. `bash -n` decides where a multi-line command ends. */
function commandsOf(block: string, where: string): string[] {
  const commands: string[] = [];
  let open = '';
  for (const line of block.split('\n')) {
    if (open === '' && /^\s*(#|$)/.test(line)) continue;
    open += `${line}\n`;
    if (line.endsWith('\\') || spawnSync('bash', ['-n'], { input: open }).stderr.length > 0) continue;
    commands.push(open.trim());
    open = '';
  }
  assert.equal(open, '', `${where}: bash cannot parse this block`);
  return commands;
}

/** Returns all code snippets of a page, in order. */
export function snippetsOf(path: string): Snippet[] {
  const found: Snippet[] = [];
  let where = path;
  const add = (kind: Snippet['kind'], text: string) => found.push({ kind, text, where });
  for (const { type, info, content, children, map } of new MarkdownIt().parse(readText(path), {})) {
    if (map !== null) where = `${path}:${map[0] + 1}`;
    for (const { content: text } of children?.filter((child) => child.type === 'code_inline') ?? []) {
      const isRepeated = found.some((each) => each.text === text);
      add(COMMAND.test(text) && !isName(text) && !isRepeated ? 'command' : 'name', text);
    }
    if (type !== 'fence' && type !== 'code_block') continue;
    if (info === 'sh') for (const text of commandsOf(content, where)) add('command', text);
    else if (info === 'ts' || info === 'js') add('program', content);
    else if (DATA.includes(info)) add('data', content);
    else assert.fail(`${where}: mark this block as one of sh, ts, js, ${DATA.join(', ')}`);
  }
  return found;
}
