// What a history over several shards says of each key alone.
//
// Claim:   if the store is linearizable for each key, each of these parts is a linearizable history of one store.
// Why:     what an operation did to a key, and saw of it, happened at one moment of its call. What it did to others is left out, and so is
//          what only all of them together tell: that takes demands away and adds none.
// And:     revisions of different keys say nothing of each other. So `minRevision` demands only those writes of the key up to it that
//          were answered before the call.
import type { Change, History, Input, Operation, Output, Seen } from './history.js';
import { keyOfChange, keysOf, outputOf } from './tasks.js';

/** The part of each key that is named anywhere. */
export function byKey(history: History): ReadonlyMap<string, History> {
  const keys = new Set(history.flatMap(({ input, outcome }) => [...keysOf(input), ...shownIn(outcome)]));
  return new Map(
    [...keys].map((key) => [key, history.flatMap((operation) => partOf(operation, key) ?? []).map(withOwnMinimum)]),
  );
}

function withOwnMinimum(operation: Operation, _: number, part: History): Operation {
  const { input, call } = operation;
  if (input.op !== 'get' || !input.minRevision) return operation;
  const asked = input.minRevision;
  const told = part.map((other) => (other.return < call ? (outputOf(other)?.revision ?? 0) : 0));
  return { ...operation, input: { ...input, minRevision: Math.max(0, ...told.filter((each) => each <= asked)) } };
}

function shownIn(outcome: Operation['outcome']): readonly string[] {
  const entries = typeof outcome === 'object' ? (outcome.entries ?? []) : [];
  return entries.flatMap((entry) => entry?.key ?? []);
}

/** null: it says nothing of the key. */
export function partOf(operation: Operation, key: string): Operation | null {
  const { input, outcome } = operation;
  const output = typeof outcome === 'object' ? outcome : null;
  switch (input.op) {
    case 'get': {
      const at = input.keys.indexOf(key);
      if (at < 0 || output === null) return null;
      return { ...read(operation, key, output.entries?.[at] ?? null), input: { ...input, keys: [key] } };
    }
    case 'scan':
      return output === null ? null : scanned(operation, input, output, key);
    case 'transact':
      return transacted(operation, input, output, key);
    case 'deleteRange':
      return deleted(operation, input, key);
    default:
      return input.key === key ? operation : null;
  }
}

function read(operation: Operation, key: string, seen: Seen | null): Operation {
  return { ...operation, input: { op: 'get', keys: [key] }, outcome: { entries: [seen] } };
}

/** What is not shown is absent, as far as the answer goes. */
function scanned(
  operation: Operation,
  { first, end, limit, reverse }: Input & { op: 'scan' },
  { entries = [] }: Output,
  key: string,
): Operation | null {
  const seen = entries.find((entry) => entry?.key === key);
  if (seen !== undefined) return read(operation, key, seen);
  const last = limit !== undefined && entries.length >= limit ? entries.at(-1)?.key : undefined;
  const isBehind = last !== undefined && (reverse === true ? key < last : key > last);
  return key < first || (end !== '' && key >= end) || isBehind ? null : read(operation, key, null);
}

/** It is one deletion in each shard, and each key in the range goes at some moment of the call. */
function deleted(
  operation: Operation,
  { first, end, limit }: Input & { op: 'deleteRange' },
  key: string,
): Operation | null {
  if (limit !== undefined) throw new Error('what a limited deletion did to one key cannot be told from its answer');
  if (key < first || (end !== '' && key >= end)) return null;
  const { outcome } = operation;
  return { ...operation, input: { op: 'delete', key }, outcome: typeof outcome === 'object' ? {} : outcome };
}

function transacted(
  operation: Operation,
  { when, changes }: Input & { op: 'transact' },
  output: Output | null,
  key: string,
): Operation | null {
  if (output?.refused === true) return null;
  if (output?.failed !== undefined) {
    const found = output.failed.find(({ index }) => when[index]?.key === key);
    return found === undefined ? null : read(operation, key, found.current);
  }
  const own: Change[] = changes.filter((change) => keyOfChange(change) === key);
  const conditions = when.filter((condition) => condition.key === key);
  if (own.length === 0) return null;
  return { ...operation, input: { op: 'transact', when: conditions, changes: own } };
}
