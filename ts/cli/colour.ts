// Colour for terminals. It is added to finished text, after control characters have been escaped and columns aligned,
// so stored data cannot inject escape sequences, and the text is the same with and without colour.
import { styleText } from 'node:util';
import { escapeForTerminal, type Io, write } from './io.js';

type Style = 'red' | 'yellow' | 'green' | 'cyan' | 'bold';

/** The parts of a text to show in each style. `^` and `$` match at every line. */
export type Highlights = Readonly<Partial<Record<Style, RegExp>>>;

const ERROR_HIGHLIGHTS: Highlights = { red: /^eraft:/, bold: /^ {2}(why|do|code):/ };

/** Follows https://no-color.org: an empty `NO_COLOR` counts as unset. */
function usesColour(stream: Io['stdout'], { NO_COLOR, TERM }: Io['environment']): boolean {
  return stream.isTTY === true && !NO_COLOR && (TERM || 'dumb') !== 'dumb';
}

function highlight(text: string, highlights: Highlights): string {
  const styles = Object.keys(highlights) as Style[];
  const pattern = new RegExp(styles.map((style) => `(?<${style}>${highlights[style]?.source})`).join('|'), 'gm');
  return text.replace(pattern, (match, ...details) => {
    const groups = details.at(-1);
    const matchedStyles = styles.filter((style) => groups[style] !== undefined);
    return styleText(matchedStyles, match, { validateStream: false });
  });
}

/** Like `write` to standard output, with colour if that is a terminal. JSON is never coloured. */
export function writeHighlighted(
  { stdout, environment }: Io,
  flags: { readonly json?: boolean },
  text: string,
  highlights: Highlights,
): Promise<boolean> {
  if (flags.json === true || !usesColour(stdout, environment)) return write(stdout, text);
  return write(stdout, text, (escaped) => highlight(escaped, highlights));
}

/** Prints an error message. It does not wait for the output, because standard error may have no reader. */
export function writeError({ stderr, environment }: Io, text: string): void {
  const escaped = escapeForTerminal(stderr, text);
  stderr.write(usesColour(stderr, environment) ? highlight(escaped, ERROR_HIGHLIGHTS) : escaped);
}
