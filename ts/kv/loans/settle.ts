// Resolves a transaction lock. The write set is fetched from the coordinator in chunks, and delivered to the shards
// that now have the keys. Any node may do this, at any time and more than once.
//
// SAFETY: a coordinator forgets a lock only after all its keys are resolved.
// Claim:   `onDone(true)` means that every group with a key between `firstKey` and `lastKey` has committed every chunk.
// Why:     a group accepts a resolve step only if it has the key that the step names, and it returns the end of its
//          range as of that log entry. The next resolve step names that end key. A later split carries the changes into
//          the child, and an earlier split is found by following the end keys.
// Tested:  test/scenarios/shards/transactions.test.ts

import { fromLatin1, toLatin1 } from '../../base/bytes.js';
import { COMMAND } from '../../proto/command-batch.js';
import { emptyWriteSet } from '../../proto/loans.js';
import type { KvContext } from '../context.js';
import { type Answer, type Done, parcelIn, type Step, send } from './steps.js';

export interface Loan {
  readonly name: string;
  readonly home: number;
  /** The smallest locked key. `lastKey` is the largest. */
  readonly first: string;
  readonly last: string;
}

/** Receives false if a step failed. A leader that still has the lock then retries later. */
type Then = (isBack: boolean) => void;

export function releaseOf({ name }: Loan, parcel = 0): Step {
  return { kind: COMMAND.decide, value: fromLatin1(name), number: parcel };
}

export function settle(context: KvContext, loan: Loan, then: Then, parcel = 0): void {
  send(context, loan.home, releaseOf(loan, parcel), (answer) => settleReleased(context, loan, answer, then, parcel));
}

/** Continues to resolve a lock, given the result of a decide step. */
export function settleReleased(context: KvContext, loan: Loan, answer: Answer, then: Then, number = 0): void {
  const parcel = parcelIn(answer);
  if (parcel === undefined) then(false);
  else
    deliver(context, loan, parcel, (isBack) => {
      if (isBack && parcel.count > 0) settle(context, loan, then, number + 1);
      else then(isBack);
    });
}

/** Releases a lock without writes. Only valid for a lock that has not been imported and never will be. */
export function giveBack(context: KvContext, loan: Loan): void {
  deliver(context, loan, { revision: 0, bytes: emptyWriteSet(loan.name) }, () => undefined);
}

function deliver(context: KvContext, { first, last }: Pick<Loan, 'first' | 'last'>, parcel: Done, then: Then): void {
  const owner = context.host.shardMap.shardOf(first);
  const step = { kind: COMMAND.resolve, key: first, value: parcel.bytes, number: parcel.revision };
  if (owner === undefined) then(false);
  else
    send(context, owner.group, step, (answer) => {
      if (typeof answer === 'string') return then(false);
      const end = toLatin1(answer.bytes);
      if (end === '' || end > last) then(true);
      else deliver(context, { first: end, last }, parcel, then);
    });
}
