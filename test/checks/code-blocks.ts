// Extracts TypeScript code blocks from the documentation.
import { readText } from '../support/sources.js';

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
