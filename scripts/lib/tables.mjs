// Reads the tables in proto/*.txt, and formats the code that is generated from them.

const notice = (source) => `// Generated from proto/${source} by \`npm run proto\`. Do not edit it by hand.`;
export const file = (source, ...blocks) => `${[notice(source), ...blocks.flat()].join('\n\n')}\n`;
export const block = (opening, lines, closing) => [opening, ...lines, closing].join('\n');
export const pascalCase = (name) => name.replaceAll(/(?:^|[|_])(.)/g, (_, letter) => letter.toUpperCase());

/** Returns the cells of each line that is not blank or a comment. An empty cell is undefined. */
export function rowsOf(text) {
  const lines = text.split(/\r?\n/).filter((line) => /^[^#\s]/.test(line));
  return lines.map((line) => line.split(/ {2,}/).map((cell) => (cell === '-' ? undefined : cell)));
}
