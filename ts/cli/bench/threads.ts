// Runs the load generator in worker threads. The main thread only collects their tallies, so it handles Ctrl-C at once.
import { Worker } from 'node:worker_threads';
import { EraftError, type ErrorCode } from '../../base/errors.js';
import { packageFile } from '../../base/package-files.js';
import type { ConnectionOptions } from '../http-get.js';
import type { Load, LoadSource } from './generator.js';
import type { Assignment } from './operation-source.js';
import type { BenchPlan } from './plan.js';
import { emptyTally, mergeTally, type Tally } from './tally.js';

export interface ThreadData {
  readonly assignment: Assignment;
  readonly connection: ConnectionOptions;
  /** One counter, which all threads share. */
  readonly filledCount: Uint32Array;
}

/** `interrupt` ends a fill and limits the wait for responses. `close` ends a fill and disconnects. */
export type ThreadCommand = 'connect' | 'fill' | 'start' | 'take' | 'stop' | 'interrupt' | 'close';

export interface ThreadRequest {
  readonly id: number;
  readonly command: ThreadCommand;
  readonly load: Load | undefined;
}

export type ThreadReply = { readonly id: number } & (
  | { readonly kind: 'result'; readonly result: unknown }
  | { readonly kind: 'error'; readonly code: ErrorCode; readonly message: string }
);

export class GeneratorThreads implements LoadSource {
  readonly #workers: readonly Worker[];
  readonly #filledCount = new Uint32Array(new SharedArrayBuffer(Uint32Array.BYTES_PER_ELEMENT));
  readonly #pending = new Map<number, { resolve(result: unknown): void; reject(error: unknown): void }>();
  #crash: unknown;
  #nextId = 0;

  constructor(plan: BenchPlan, prefixes: readonly Uint8Array[], connection: ConnectionOptions) {
    this.#workers = Array.from({ length: plan.threads }, (_, thread) => {
      const assignment = { plan, thread, prefixes };
      const workerData: ThreadData = { assignment, connection, filledCount: this.#filledCount };
      return new Worker(packageFile('cli/bench/generator-thread.js'), { workerData })
        .on('message', (reply: ThreadReply) => this.#onReply(reply))
        .on('error', (error) => {
          this.#crash = error;
          for (const { reject } of this.#pending.values()) reject(error);
        });
    });
  }

  get filledCount(): number {
    return Atomics.load(this.#filledCount, 0);
  }

  /** Runs a command in all threads. */
  async run(command: ThreadCommand, load?: Load): Promise<unknown[]> {
    if (this.#crash !== undefined) throw this.#crash;
    const request = (worker: Worker): Promise<unknown> =>
      new Promise((resolve, reject) => {
        this.#pending.set(this.#nextId, { resolve, reject });
        worker.postMessage({ id: this.#nextId++, command, load } satisfies ThreadRequest);
      });
    return Promise.all(this.#workers.map(request));
  }

  async start(load: Load): Promise<void> {
    await this.run('start', load);
  }

  async take(): Promise<Tally> {
    return ((await this.run('take')) as Tally[]).reduce(mergeTally, emptyTally());
  }

  async stop(): Promise<void> {
    await this.run('stop');
  }

  async terminate(): Promise<void> {
    await Promise.all(this.#workers.map((worker) => worker.terminate()));
  }

  #onReply(reply: ThreadReply): void {
    const call = this.#pending.get(reply.id);
    this.#pending.delete(reply.id);
    if (reply.kind === 'result') call?.resolve(reply.result);
    else call?.reject(new EraftError(reply.code, reply.message));
  }
}
