// Pretty-prints the stored values that are JSON.

/** The total indentation grows with the square of the depth, so more deeply nested values are not formatted. */
const DEPTH_MAX = 32;
/** A string, an empty object or array, punctuation, or white space. */
const TOKENS = /"(?:[^"\\]|\\.)*"|[[{]\s*[\]}]|[[\]{},:]|\s+/g;

/**
 * Indents a JSON object or array. Returns undefined for any other text. Only white space changes: parsing and printing
 * would round large numbers, reorder numeric keys and drop repeated ones.
 */
export function formatJson(text: string): string | undefined {
  if (!/^\s*[[{]/.test(text) || !isJson(text)) return undefined;
  let depth = 0;
  let isTooDeep = false;
  const newLine = (depthChange: number): string => {
    depth += depthChange;
    isTooDeep ||= depth > DEPTH_MAX;
    return isTooDeep ? '' : `\n${'  '.repeat(depth)}`;
  };
  const formatted = text.replace(TOKENS, (token) => {
    if (token === '{' || token === '[') return token + newLine(1);
    if (token === '}' || token === ']') return newLine(-1) + token;
    if (token === ',') return token + newLine(0);
    if (token === ':') return ': ';
    return token.startsWith('"') ? token : token.replace(/\s/g, '');
  });
  return isTooDeep ? undefined : formatted;
}

function isJson(text: string): boolean {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}
