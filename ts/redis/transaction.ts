// MULTI, EXEC and WATCH. The Redis server queues the commands, and the state machine executes them atomically.
//
// SAFETY: EXEC runs only if everything that the connection has read from its watched keys is still current.
// Claim:   each watched key is unchanged between WATCH, every later command that names it, and EXEC.
// Why:     all of these commands go through the log and compare the key's version stamp. Revisions never repeat, so
//          only the state "absent" can recur, and a command that sees the key in between invalidates the transaction.
// Assumes: while keys are watched, the connection's commands run one at a time (dispatch.ts).
// Tested:  test/redis/commands.test.ts
import { fromLatin1 } from '../base/bytes.js';
import { LIMITS } from '../base/limits.js';
import { keyPermission } from '../kv/access/access.js';
import { type Command, type Commands, finished, type Logged } from './command.js';
import { type Answer, array, OK, type Reply, refuse, settled, textOf } from './replies.js';
import { REQUEST_BYTES_MAX, type Words, weightOf } from './request-reader.js';
import type { Session } from './session.js';
import { isPossibleKey } from './store.js';

const WATCH = fromLatin1('watch');
const STAMP_BYTES = 16;

type Queued = readonly [command: Command, words: Words];

export class Transaction {
  readonly #session: Session;
  readonly #watched = new Map<string, string>();
  #queue: Queued[] | undefined;
  #queuedBytes = 0;
  #heldBytes = 0;
  #hasFailed = false;
  #isSpoiled = false;

  constructor(session: Session) {
    this.#session = session;
  }

  get isOpen(): boolean {
    return this.#queue !== undefined;
  }

  get isWatching(): boolean {
    return this.#watched.size > 0;
  }

  /** True if the queue has commands that do not run in the state machine. They run on this node after the others. */
  get isMixed(): boolean {
    return this.#queue?.some(([command]) => command.logged === undefined) ?? false;
  }

  open(): Reply {
    if (this.isOpen) refuse('ERR MULTI calls can not be nested');
    this.#queue = [];
    return OK;
  }

  add(command: Command, words: Words): Reply {
    this.#queuedBytes += words.reduce((bytes, word) => bytes + 4 + word.length, 4);
    if (this.#queuedBytes > REQUEST_BYTES_MAX) {
      this.fail();
      refuse(`ERR the transaction exceeds the limit of ${REQUEST_BYTES_MAX} bytes; split it into smaller ones`);
    }
    if (isTooLarge(command, words)) {
      this.fail();
      refuse(`ERR the value exceeds the limit of ${LIMITS.valueBytesMax} bytes`);
    }
    // Copy the arguments, or they would keep the whole receive buffer alive.
    this.#queue?.push([command, words.map((word) => Buffer.from(word))]);
    this.#hold(weightOf(words));
    return '+QUEUED\r\n';
  }

  /** Records that a command was rejected before it was queued, which makes EXEC fail with EXECABORT. */
  fail(): void {
    this.#hasFailed = this.isOpen;
  }

  /** Records that a watched key has or may have changed, which makes EXEC return nil. */
  spoil(): void {
    this.#isSpoiled = true;
  }

  discard(): Reply {
    this.#queue = undefined;
    this.#watched.clear();
    this.#queuedBytes = 0;
    this.#hasFailed = false;
    this.#isSpoiled = false;
    if (this.#heldBytes > 0) this.#hold(-this.#heldBytes);
    return OK;
  }

  async watch(given: Words): Promise<Reply> {
    if (this.isOpen) refuse('ERR WATCH inside MULTI is not allowed');
    const keys = given.filter((key) => isPossibleKey(key) && !this.#watched.has(textOf(key)));
    try {
      const result = await this.#session.shared.store.run({
        commands: keys.map((key) => [WATCH, key]),
        keys,
        resp3: false,
      });
      for (const [i, reply] of result.replies().entries())
        this.#watched.set(textOf(keys[i]), reply.slice(-STAMP_BYTES - 2, -2));
    } catch (error) {
      this.spoil(); // a pipelined EXEC may follow, and must not run unguarded
      throw error;
    }
    this.#hold(weightOf(keys));
    return OK;
  }

  watchedAmong(keys: Words): (readonly [string, string])[] | undefined {
    if (!this.isWatching) return undefined;
    return keys.map(textOf).flatMap((key) => {
      const stamp = this.#watched.get(key);
      return stamp === undefined ? [] : [[key, stamp] as const];
    });
  }

  async exec(): Promise<Reply> {
    const queue = this.#queue ?? refuse('ERR EXEC without MULTI');
    const [watched, hasFailed, isSpoiled] = [[...this.#watched], this.#hasFailed, this.#isSpoiled];
    const { resp3, shared, caller } = this.#session;
    const notRun = resp3 ? '_\r\n' : '*-1\r\n';
    this.discard();
    if (hasFailed) refuse('EXECABORT Transaction discarded because of previous errors.');
    if (isSpoiled) return notRun;
    // Skip the log, because no quota was charged for this request.
    if (queue.length === 0 && watched.length === 0) return array([]);
    const steps = queue.map((queued) => this.#stepOf(queued));
    const logged = steps.filter((step) => typeof step !== 'function');
    const [commands, keys] = [logged.map(({ words }) => words), logged.flatMap(({ keys }) => keys)];
    const result = await shared.store.run({ commands, keys, resp3, watched, ifUnchanged: true, fence: caller?.aclScope });
    if (result.hasWatchedKeyChanged) return notRun;
    const ofLog = result.replies().reverse();
    const replies: Reply[] = [];
    let room = REQUEST_BYTES_MAX;
    for (const step of steps) {
      if (typeof step !== 'function') replies.push(await finished(step, ofLog.pop()));
      else {
        const reply = room > 0 ? await settled(step) : '-ERR not executed: the reply of the transaction is already too large\r\n';
        room -= reply.length;
        replies.push(reply);
      }
    }
    return array(replies);
  }

  #stepOf([{ logged, run }, words]: Queued): Logged | (() => Answer) {
    try {
      return logged?.(this.#session, words) ?? (() => run?.(this.#session, words) ?? OK);
    } catch (error) {
      return () => Promise.reject(error);
    }
  }

  #hold(bytes: number): void {
    this.#heldBytes += bytes;
    this.#session.line.hold(bytes);
  }
}

/**
 * Redis has no such limit, so clients do not expect one write to fail while the rest of the transaction is applied. An
 * oversized value therefore aborts the whole transaction. Script arguments may be larger.
 */
function isTooLarge({ lane, mayRunAgain }: Command, words: Words): boolean {
  return lane === 'write' && !mayRunAgain && words.some(({ length }) => length > LIMITS.valueBytesMax);
}

export const TRANSACTIONS: Commands = {
  multi: { arity: 1, inMulti: 'runs', run: ({ transaction }) => transaction.open() },
  exec: { arity: 1, inMulti: 'runs', lane: 'write', mayRunAgain: true, run: ({ transaction }) => transaction.exec() },
  discard: {
    arity: 1,
    inMulti: 'runs',
    run: ({ transaction }) => (transaction.isOpen ? transaction.discard() : refuse('ERR DISCARD without MULTI')),
  },
  watch: {
    arity: -2,
    inMulti: 'runs',
    lane: 'alone',
    needs: (words) => words.slice(1).map((key) => keyPermission('read', key)),
    run: ({ transaction }, words) => transaction.watch(words.slice(1)),
  },
  unwatch: { arity: 1, run: ({ transaction }) => transaction.discard() },
};
