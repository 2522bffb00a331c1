// Operations from which several linearizability tests build their histories. `by(client, callTime, returnTime)` builds
// an operation, and `ok(n)` is the result of a successful write to which the store assigned revision n.
import { by } from './history-builders.js';
import { ok } from './illegal-histories.js';

/** Atomically sets x and y to '1' at revision 1, from time 0 to 1. */
export const PUT_XY_1 = by(1, 0, 1).transact(
  /* conditions */ [],
  [
    { put: 'x', value: '1' },
    { put: 'y', value: '1' },
  ],
  ok(1),
);
/** Atomically sets x and y to '2' at revision 2, from time 2 to 9. */
export const PUT_XY_2 = by(1, 2, 9).transact(
  /* conditions */ [],
  [
    { put: 'x', value: '2' },
    { put: 'y', value: '2' },
  ],
  ok(2),
);
export const PUT_PA = by(1, 0, 1).put('pa', '1', ok(1));
export const PUT_PB = by(1, 2, 3).put('pb', '2', ok(2));
/** The range of all keys that start with `p`. */
export const PREFIX_P = { first: 'p', end: 'q' };
