// TypeScript in the documents.
import { readText } from '../support/sources.js';

export interface CodeBlock {
  /** Of a block that begins with `// name.ts`; else ''. */
  readonly name: string;
  readonly text: string;
}

/** The blocks of TypeScript in a Markdown file, in order. */
export function codeBlocks(path: string): CodeBlock[] {
  return [...readText(path).matchAll(/^```ts\n(.*?)^```$/gms)].map(([, text = '']) => ({
    name: /^\/\/ ([\w-]+)\.ts\n/.exec(text)?.[1] ?? '',
    text,
  }));
}
