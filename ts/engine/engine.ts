// Connects the parts that replicate an application's own state machine on one node.
//
// Commands and snapshots are stored as keys of a private replicated key-value store (rows.ts). proposer.ts appends
// batches to the journal in that store, runner.ts applies them on every node, and snapshots.ts compacts the journal.
// The store provides consensus, sessions, membership, persistence and catch-up.
//
// The public API is in replica.ts. This module may import ts/embed, ts/kv, ts/client and the layers below them.

import { type Bytes, demandBytes } from '../base/bytes.js';
import type { Clock, Random } from '../base/clock.js';
import { EraftError, type Outcome } from '../base/errors.js';
import { UnderWay } from '../base/under-way.js';
import type { CallOptions } from '../client/key-value.js';
import { LocalTransport } from '../client/local-link.js';
import { assertOptionsObject, parseReadMode, parseSignal, parseTimeout } from '../client/options.js';
import type { KvNode } from '../kv/replica.js';
import { CONSISTENCY } from '../proto/read-batch.js';
import { Proposer } from './proposer.js';
import { Rows } from './rows.js';
import { Runner } from './runner.js';
import { type SnapshotOptions, Snapshots } from './snapshots.js';
import { messageOf, type QueryOptions, type StateMachine } from './state-machine.js';
import { Waits } from './waits.js';

const CALLS_MAX = 131_072;

export interface EngineOptions extends SnapshotOptions {
  readonly stateMachine: StateMachine;
  /** A clock with the same time as `clock`, whose timers keep the process alive. */
  readonly deadlines: Clock;
  /** A random source whose values must differ between processes. */
  readonly random: Random;
  readonly timeoutMs: number;
  /** Called once after a fatal error. All later calls are rejected. */
  readonly onFailed: (error: EraftError) => void;
  readonly onSnapshotFailed: (error: unknown) => void;
}

export class Engine {
  readonly rows: Rows;
  /** Resolves when the state machine has been rebuilt from this node's local store. Rejects if that fails. */
  readonly rebuilt: Promise<void>;
  readonly #o: EngineOptions;
  readonly #link: LocalTransport;
  readonly #runner: Runner;
  readonly #waits: Waits;
  readonly #proposer: Proposer;
  readonly #snapshots: Snapshots;
  /** The batches and queries that have not settled yet. */
  readonly #calls = new UnderWay();
  #rebuilding: { resolve(): void; reject(error: unknown): void } | undefined;
  /** Creates the error with which calls are rejected after a close or a failure. Null while calls are accepted. */
  #refusal: ((outcome: Outcome | undefined) => EraftError) | null = null;
  #hasFailed = false;

  constructor(node: KvNode, options: EngineOptions) {
    const { stateMachine, clock, deadlines, random, timeoutMs } = options;
    this.#o = options;
    this.rebuilt = new Promise((resolve, reject) => {
      this.#rebuilding = { resolve, reject };
    });
    this.#link = new LocalTransport(node.service);
    this.rows = new Rows({ transport: this.#link, clock, keepAliveClock: deadlines, random, timeoutMs });
    this.#runner = new Runner(stateMachine, this.rows, clock, {
      onResults: (batch, results) => this.#proposer.onResults(batch, results),
      onProgress: () => {
        this.#waits.release();
        if (node.service.role === 'leader') this.#snapshots.consider(this.#onSnapshotFailed);
      },
      onCaughtUp: () => this.#rebuilding?.resolve(),
      onFailed: (error) => this.#fail(error),
    });
    this.#waits = new Waits(deadlines, (position) => this.#runner.has(position));
    this.#proposer = new Proposer(
      this.rows,
      this.#waits,
      clock,
      random(),
      (settled) => void this.#calls.track(settled),
    );
    this.#snapshots = new Snapshots(this.rows, this.#runner, options);
    node.events.on('failed', (error) => this.#fail(error));
    node.applyEagerly(() => this.#runner.wake());
    this.#runner.wake();
  }

  propose(command: Bytes, o?: CallOptions): Promise<unknown> {
    return new Promise((resolve) => {
      if (!(command instanceof Uint8Array)) demandBytes(command, 'command');
      assertOptionsObject(o);
      if (this.#refusal !== null) throw this.#refusal('not-applied');
      this.#proposer.add(command, parseTimeout(o?.timeoutMs, this.#o.timeoutMs), parseSignal(o), resolve);
    });
  }

  query(question: unknown, o?: QueryOptions): Promise<unknown> {
    return this.read(() => this.#o.stateMachine.query(question), o);
  }

  /** Calls `readState` once the state machine is as up to date as `options.consistency` requires. */
  read<T>(look: () => T, o?: QueryOptions): Promise<T> {
    return this.#calls.track(this.#read(look, o));
  }

  async snapshot(): Promise<void> {
    if (this.#refusal !== null) throw this.#refusal(undefined);
    await this.#calls.track(this.#snapshots.demand());
  }

  /** Waits up to `timeoutMs` for pending calls, then rejects those that remain. Does not close the node. */
  async close(timeoutMs: number): Promise<void> {
    this.#refusal ??= (outcome) => new EraftError('ERAFT_CLOSED', 'the replicated state machine is closed. Open a new one', { outcome });
    this.#proposer.flush();
    await new Promise<void>((resolve) => {
      const timer = this.#o.deadlines.after(timeoutMs, resolve);
      const calls = this.#calls.all;
      void Promise.allSettled(calls).then(() => resolve(timer.cancel()));
    });
    this.#runner.stop();
    this.#waits.end(this.#refusal);
    await this.rows.close({ timeoutMs: 1 });
  }

  // SAFETY: linearizable queries, on any node.
  // Claim:   a query observes every command that any node had applied when the query started.
  // Why:     such a command is committed, so a linearizable read of the journal's last position includes it. The query
  //          waits until the local state machine has reached that position.
  // Tested:  test/engine/simulation.test.ts.
  async #read<T>(look: () => T, o: QueryOptions | undefined): Promise<T> {
    assertOptionsObject(o);
    if (this.#refusal !== null) throw this.#refusal(undefined);
    if (this.#calls.size >= CALLS_MAX)
      throw new EraftError('ERAFT_OVERLOADED', `${this.#calls.size} calls are pending; the limit is ${CALLS_MAX}. Retry later`);
    const [timeoutMs, signal] = [parseTimeout(o?.timeoutMs, this.#o.timeoutMs), parseSignal(o)];
    const deadline = this.#o.clock.now() + timeoutMs;
    const isStale = parseReadMode(o).consistency === CONSISTENCY.stale;
    const position = isStale ? 0 : await this.rows.lastPosition({ timeoutMs, signal });
    return await this.#waits.at(position, { deadline, signal, outcome: undefined }, look);
  }

  readonly #onSnapshotFailed = (error: unknown): void => {
    if (this.#refusal === null) this.#o.onSnapshotFailed(error);
  };

  #fail(error: unknown): void {
    if (this.#hasFailed) return;
    this.#hasFailed = true;
    const cause = EraftError.is(error) && error.code === 'ERAFT_FAILED' ? error.cause : error;
    this.#refusal = (outcome) => new EraftError('ERAFT_FAILED', messageOf(error), { cause, outcome });
    this.#runner.stop();
    this.#rebuilding?.reject(error);
    this.#waits.end(this.#refusal);
    this.#link.end(this.#refusal(undefined));
    this.#o.onFailed(this.#refusal(undefined));
  }
}
