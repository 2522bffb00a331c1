// Adds timeouts to a backup target.

import type { Clock } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { formatDuration } from '../../base/format.js';
import { MiB } from '../../base/limits.js';
import { TimeoutScales } from '../../base/timeout-scale.js';
import { type BackupTarget, type NameRange, type StoredObject, throwIfAborted } from '../target/target.js';

/** An operation fails after this long without progress. The next one of its kind then gets more time. */
const STALL_MS = 30_000;
/**
 * A large upload gets one more second per MiB, up to this limit, because the target buffers and assembles its parts.
 */
const UPLOAD_STALL_MS_MAX = 300_000;
/** Bounds the time for which a slow upload pins its snapshot. */
const UPLOAD_MS_MAX = 24 * 3_600_000;

type OperationKind = 'full backup' | 'write' | 'download' | 'listing' | 'deletion' | 'cleanup';

/** When an operation last advanced, how long it may now stall, and the longest time that it has stalled. */
interface Progress {
  at: number;
  stallMs: number;
  longestStallMs: number;
}

/** Makes every operation of a target end when it stalls or is aborted, even if the target itself never returns. */
export class GuardedTarget implements BackupTarget {
  readonly location: string;
  readonly #target: BackupTarget;
  readonly #clock: Clock;
  /**
   * The deadlines of the operations that timed out or were aborted, and have not returned. No other starts while one is
   * past its deadline, because on a hung file system they would accumulate without limit.
   */
  readonly #abandoned = new Map<Promise<unknown>, number>();
  readonly #timeoutScales = new TimeoutScales<OperationKind>();
  /** The last object or range of names that was slow to read. Only a quick read of the same one resets the timeout. */
  readonly #slowSubjects = new Map<OperationKind, string>();

  constructor(target: BackupTarget, clock: Clock) {
    this.location = target.location;
    this.#target = target;
    this.#clock = clock;
  }

  put(name: string, bytes: AsyncIterable<Uint8Array> | Iterable<Uint8Array>, signal?: AbortSignal): Promise<void> {
    const clock = this.#clock;
    async function* track(inner: AbortSignal, progress: Progress): AsyncGenerator<Uint8Array> {
      for await (const chunk of bytes) {
        progress.stallMs = Math.min(progress.stallMs + (1_000 * chunk.length) / MiB, UPLOAD_STALL_MS_MAX);
        progress.longestStallMs = Math.max(progress.longestStallMs, clock.now() - progress.at);
        progress.at = clock.now();
        yield chunk;
        throwIfAborted(inner);
      }
    }
    const kind = name.endsWith('.full') ? 'full backup' : 'write';
    return this.#guard(kind, (inner, progress) => this.#target.put(name, track(inner, progress), inner), signal);
  }

  get(name: string, signal?: AbortSignal): AsyncIterable<Uint8Array> {
    return this.#guardEach('download', name, (inner) => this.#target.get(name, inner), signal);
  }

  list(range: NameRange, signal?: AbortSignal): AsyncIterable<readonly StoredObject[]> {
    return this.#guardEach('listing', JSON.stringify(range), (inner) => this.#target.list(range, inner), signal);
  }

  delete(name: string, signal?: AbortSignal): Promise<void> {
    return this.#guard('deletion', (inner) => this.#target.delete(name, inner), signal);
  }

  discardAbandonedUploads(signal?: AbortSignal): Promise<void> {
    return this.#guard('cleanup', (inner) => this.#target.discardAbandonedUploads(inner), signal);
  }

  /** Guards each step of a download or listing separately, so that a slow consumer does not cause a timeout. */
  async *#guardEach<T>(
    kind: OperationKind,
    subject: string,
    open: (signal: AbortSignal) => AsyncIterable<T>,
    signal?: AbortSignal,
  ): AsyncGenerator<T> {
    const controller = new AbortController();
    const iterator = open(controller.signal)[Symbol.asyncIterator]();
    const scale = this.#timeoutScales.of(kind);
    let longestStallMs = 0;
    try {
      for (;;) {
        const startedAt = this.#clock.now();
        const step = await this.#guard(kind, () => iterator.next(), signal, controller).finally(() => {
          longestStallMs = Math.max(longestStallMs, this.#clock.now() - startedAt);
          if (longestStallMs >= STALL_MS) this.#slowSubjects.set(kind, subject);
        });
        if (step.done && this.#slowSubjects.get(kind) === subject) scale.onSuccess(longestStallMs, STALL_MS);
        if (step.done) return;
        yield step.value;
      }
    } finally {
      iterator.return?.().catch(() => undefined);
    }
  }

  /**
   * Runs one operation, and abandons it if it stalls or `signal` aborts.
   *
   * @param iteration - Aborts the download or listing of which this is one step.
   */
  #guard<T>(
    kind: OperationKind,
    start: (signal: AbortSignal, progress: Progress) => Promise<T>,
    signal: AbortSignal | undefined,
    iteration?: AbortController,
  ): Promise<T> {
    const scale = this.#timeoutScales.of(kind);
    const controller = iteration ?? new AbortController();
    const { factor } = scale;
    return new Promise((resolve, reject) => {
      throwIfAborted(signal);
      const startedAt = this.#clock.now();
      if (Math.min(...this.#abandoned.values()) <= startedAt)
        throw this.#stalledError('an earlier request has not returned');
      const progress = { at: startedAt, stallMs: STALL_MS, longestStallMs: 0 };
      const operation = start(controller.signal, progress);
      const deadline = (): number => Math.min(progress.at + factor * progress.stallMs, startedAt + UPLOAD_MS_MAX);
      const onSuccess = (result: T): void => {
        if (iteration === undefined)
          scale.onSuccess(Math.max(progress.longestStallMs, this.#clock.now() - progress.at), STALL_MS);
        resolve(result);
      };
      const abandon = (error: unknown): void => {
        this.#abandoned.set(operation, deadline());
        timer.cancel();
        signal?.removeEventListener('abort', onAbort);
        reject(error);
        controller.abort();
      };
      const onAbort = (): void => abandon(signal?.reason);
      const onTimer = (): void => {
        const remainingMs = Math.ceil(deadline() - this.#clock.now());
        if (remainingMs > 0) timer = this.#clock.after(remainingMs, onTimer);
        else {
          scale.onTimeout();
          abandon(this.#stalledError(`a ${kind} has timed out after ${formatDuration(deadline() - startedAt)}`));
        }
      };
      let timer = this.#clock.after(STALL_MS, onTimer);
      signal?.addEventListener('abort', onAbort);
      void operation.then(onSuccess, reject).finally(() => {
        timer.cancel();
        signal?.removeEventListener('abort', onAbort);
        this.#abandoned.delete(operation);
      });
    });
  }

  #stalledError(problem: string): EraftError {
    return new EraftError('ERAFT_IO', `${this.location} is too slow, or does not respond: ${problem}`);
  }
}
