// Finds the keys among the words of a Redis command. The column Keys of proto/redis-commands.txt chooses the function.

/** Selects keys from a command's words, the first of which is its name. It accepts malformed commands too. */
export type KeySelector = <Word extends Uint8Array>(args: readonly Word[]) => Word[];

/** Returns the first 32 bytes of a word as lower-case text. Every valid command name, option and number is shorter. */
export const lowerCaseHead = (word: Uint8Array | undefined): string =>
  String.fromCharCode(...(word?.subarray(0, 32) ?? [])).toLowerCase();

/** Most commands have this one key. */
export const firstArgument: KeySelector = (args) => (args[1] === undefined ? [] : [args[1]]);

/** The keys are `args.slice(start, end)`. */
export function between(start: number, end?: number): KeySelector {
  // The listener recognizes single-key commands by comparing with `firstArgument` (../listener/command-table.ts).
  return start === 1 && end === 2 ? firstArgument : (args) => args.slice(start, end);
}

/** The keys follow their number, which is at `index`. */
export function countedAt(index: number): KeySelector {
  return (args) => args.slice(index + 1, index + 1 + Math.max(0, Number(lowerCaseHead(args[index])) || 0));
}

export function both(a: KeySelector, b: KeySelector): KeySelector {
  return (args) => [...a(args), ...b(args)];
}

/** The keys alternate with their values, as in MSET. */
export const ofPairs: KeySelector = (args) => args.filter((_, i) => i % 2 === 1);

/** The positions of the arguments of XREAD and XREADGROUP. */
export interface StreamReadLayout {
  /** The index of the value of BLOCK, if there is one. */
  readonly timeoutIndex: number | undefined;
  /** The index of the group's name, if there is one. */
  readonly groupIndex: number | undefined;
  readonly keysIndex: number;
  readonly idsIndex: number;
}

export function streamReadLayout(args: readonly Uint8Array[]): StreamReadLayout {
  let timeoutIndex: number | undefined;
  let groupIndex: number | undefined;
  let index = 1;
  while (index < args.length) {
    const option = lowerCaseHead(args[index++]);
    if (option === 'streams') break;
    if (option === 'block') timeoutIndex = index;
    if (option === 'group') groupIndex = index;
    // Skip the option's values. NOACK has none, and GROUP has two.
    if (option !== 'noack') index += option === 'group' ? 2 : 1;
  }
  // The first half of the remaining words are the keys, and the second half are their IDs.
  return { timeoutIndex, groupIndex, keysIndex: index, idsIndex: index + (Math.max(0, args.length - index) >> 1) };
}

export const ofStreamRead: KeySelector = (args) => {
  const { keysIndex, idsIndex } = streamReadLayout(args);
  return args.slice(keysIndex, idsIndex);
};

/** The key of the last STORE option of SORT. */
export const sortDestination: KeySelector = (args) => {
  let found = args.length;
  for (let index = 2; index < args.length; index++) {
    const option = lowerCaseHead(args[index]);
    if (option === 'store') found = ++index;
    else if (option === 'by' || option === 'get') index++;
    else if (option === 'limit') index += 2;
  }
  return args.slice(found, found + 1);
};
