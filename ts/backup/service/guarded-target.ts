// Adds timeouts to a backup target.

import type { Clock } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import { formatDuration } from '../../base/format.js';
import { MiB } from '../../base/limits.js';
import { type BackupTarget, type NameRange, type StoredObject, throwIfAborted } from '../target/target.js';

/** An operation fails after this long without progress. */
const STALL_MS = 30_000;
/** A large upload gets one more second per MiB, up to this limit, because the target buffers and assembles its parts. */
const UPLOAD_STALL_MS_MAX = 300_000;
/** Bounds the time for which a slow upload pins its snapshot. */
const UPLOAD_MS_MAX = 24 * 3_600_000;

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

  constructor(target: BackupTarget, clock: Clock) {
    this.location = target.location;
    this.#target = target;
    this.#clock = clock;
  }

  put(name: string, bytes: AsyncIterable<Uint8Array> | Iterable<Uint8Array>, signal?: AbortSignal): Promise<void> {
    const clock = this.#clock;
    const controller = new AbortController();
    const startedAt = clock.now();
    let deadline = startedAt + STALL_MS;
    async function* trackProgress(): AsyncGenerator<Uint8Array> {
      let stallMs = STALL_MS;
      for await (const chunk of bytes) {
        stallMs = Math.min(stallMs + (1_000 * chunk.length) / MiB, UPLOAD_STALL_MS_MAX);
        deadline = Math.min(clock.now() + stallMs, startedAt + UPLOAD_MS_MAX);
        yield chunk;
        throwIfAborted(controller.signal);
      }
    }
    return this.#guard(
      (inner) => this.#target.put(name, trackProgress(), inner),
      signal,
      controller,
      () => deadline,
    );
  }

  get(name: string, signal?: AbortSignal): AsyncIterable<Uint8Array> {
    return this.#guardEach((inner) => this.#target.get(name, inner), signal);
  }

  list(range: NameRange, signal?: AbortSignal): AsyncIterable<readonly StoredObject[]> {
    return this.#guardEach((inner) => this.#target.list(range, inner), signal);
  }

  delete(name: string, signal?: AbortSignal): Promise<void> {
    return this.#guard((inner) => this.#target.delete(name, inner), signal);
  }

  discardAbandonedUploads(signal?: AbortSignal): Promise<void> {
    return this.#guard((inner) => this.#target.discardAbandonedUploads(inner), signal);
  }

  async *#guardEach<T>(open: (signal: AbortSignal) => AsyncIterable<T>, signal?: AbortSignal): AsyncGenerator<T> {
    const controller = new AbortController();
    const iterator = open(controller.signal)[Symbol.asyncIterator]();
    try {
      for (;;) {
        const step = await this.#guard(() => iterator.next(), signal, controller);
        if (step.done) return;
        yield step.value;
      }
    } finally {
      iterator.return?.().catch(() => undefined);
    }
  }

  /** @param extendedDeadline - Lets the operation run for longer than `STALL_MS`. */
  #guard<T>(
    start: (signal: AbortSignal) => Promise<T>,
    signal: AbortSignal | undefined,
    controller = new AbortController(),
    extendedDeadline = () => Number.NEGATIVE_INFINITY,
  ): Promise<T> {
    return new Promise((resolve, reject) => {
      throwIfAborted(signal);
      const startedAt = this.#clock.now();
      if (Math.min(...this.#abandoned.values()) <= startedAt) throw this.#stalledError();
      const operation = start(controller.signal);
      const deadline = (): number => Math.max(startedAt + STALL_MS, extendedDeadline());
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
        else abandon(this.#stalledError());
      };
      let timer = this.#clock.after(STALL_MS, onTimer);
      signal?.addEventListener('abort', onAbort);
      void operation.then(resolve, reject).finally(() => {
        timer.cancel();
        signal?.removeEventListener('abort', onAbort);
        this.#abandoned.delete(operation);
      });
    });
  }

  #stalledError(): EraftError {
    return new EraftError(
      'ERAFT_IO',
      `${this.location} is too slow, or has not responded for ${formatDuration(STALL_MS)}`,
    );
  }
}
