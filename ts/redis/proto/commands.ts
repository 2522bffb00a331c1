// The Redis command table. Its source is proto/redis-commands.txt, which also describes the flags.
import { COMMAND_TABLE } from './generated/commands.js';
import { type KeySelector, lowerCaseHead } from './keys.js';

export type { NameWithHandler } from './generated/commands.js';

/** A row of the table. */
export interface RedisCommandSpec {
  /** In lower case. A subcommand is named like `xgroup|create`. */
  readonly name: string;
  /** The number of words, including the name. A negative arity gives the minimum, as in Redis. */
  readonly arity: number;
  /** True if the command uses the state machine and changes nothing there. */
  readonly isReadOnly: boolean;
  /** False if only the listener knows the command. */
  readonly runsInStateMachine: boolean;
  readonly isAllowedInScripts: boolean;
  /** All keys that the command names. */
  readonly keys?: KeySelector;
  /** Set for a write that changes only these of its keys. */
  readonly writtenKeys?: KeySelector;
  readonly right?: 'observe' | 'admin' | 'readAll';
  /** The behaviour between MULTI and EXEC: run at once, or fail. By default the command is queued. */
  readonly inMulti?: 'runs' | 'refused';
  readonly hasUndeclaredKeys?: true;
  readonly addsNothing?: true;
  readonly returnsValues?: true;
  readonly mayBlock?: true;
  /** The longest reply that the command has without optional arguments, if a pipeline may combine it. */
  readonly combinable?: 'short' | 'value';
  readonly isInternal?: true;
  readonly isAllowedBeforeAuth?: true;
  readonly isAllowedWhileSubscribed?: true;
  readonly isExemptFromQuotas?: true;
  readonly isAudited?: true;
}

export const REDIS_COMMANDS = COMMAND_TABLE satisfies Readonly<Record<string, RedisCommandSpec>>;
export type RedisCommandName = keyof typeof REDIS_COMMANDS;

/** The commands that the listener accepts. */
export const PUBLIC_REDIS_COMMANDS = Object.values<RedisCommandSpec>(REDIS_COMMANDS).filter((spec) => !spec.isInternal);

/** Returns the row of the command that `args` names, or undefined if there is none. The arity is not checked. */
export function redisCommandSpec(args: readonly Uint8Array[]): RedisCommandSpec | undefined {
  const table: Readonly<Record<string, RedisCommandSpec>> = REDIS_COMMANDS;
  const name = lowerCaseHead(args[0]);
  if (name.includes('|')) return undefined;
  return table[Object.hasOwn(table, name) ? name : `${name}|${lowerCaseHead(args[1])}`];
}

export function acceptsWordCount({ arity }: RedisCommandSpec, count: number): boolean {
  return arity < 0 ? count >= -arity : count === arity;
}
