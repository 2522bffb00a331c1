// Extracts TypeScript code blocks from the documentation and from docstrings.
import { readText } from '../../support/sources.js';

export interface CodeBlock {
  /**
   * The file name from a first line of the form `// name.ts`, without the extension. Empty if there is no such line.
   */
  readonly name: string;
  readonly text: string;
}

/** Returns the TypeScript blocks of a Markdown file, in order. */
export function codeBlocks(path: string): CodeBlock[] {
  return [...readText(path).matchAll(/^```ts\n(.*?)^```$/gms)].map(([, text = '']) => ({
    name: /^\/\/ ([\w-]+)\.ts\n/.exec(text)?.[1] ?? '',
    text,
  }));
}

/** Returns the code of each `@example` in a source file, in order. */
export function docstringExamples(path: string): string[] {
  const examples = readText(path).matchAll(/\* @example\n(.*?)^ *\*(?:\/| @)/gms);
  return [...examples].map(([, text = '']) => text.replaceAll(/^ *\* ?/gm, ''));
}
