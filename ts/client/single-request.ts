// Requests that are not batched, such as scan pages, watch polls, status and administrative requests. They are safe to
// repeat, so they are retried until they get a response or time out.
import { EraftError } from '../base/errors.js';
import { DEFAULT_GROUP, FRAME } from '../proto/frame.js';
import { Backoff } from './backoff.js';
import { aborted, Call } from './call.js';
import { type Awaiting, type ChannelUser, isAboutReplica } from './channel.js';
import type { PipelineParts } from './pipeline-parts.js';
import { mayRead, readExpired } from './reads/call.js';

export interface SingleOptions<T> {
  readonly frame: Uint8Array;
  readonly kind: number;
  readonly answerKind: number;
  /** The target group. Default: the meta group. */
  readonly group?: number;
  /** See `Channel.send`. */
  readonly neighbour?: number;
  /** Describes the request in error messages. */
  readonly what: string;
  readonly deadline: number;
  readonly signal: AbortSignal | undefined;
  /**
   * If set, the request uses a read snapshot and is valid only in this channel generation. After a reconnect it fails
   * with ERAFT_SNAPSHOT_LOST.
   */
  readonly generation: number | undefined;
  /** An error code that is passed to the caller instead of being retried. */
  readonly final?: EraftError['code'] | undefined;
  /** Decodes the response. @throws ERAFT_BAD_REQUEST if it is malformed. */
  decode(body: Uint8Array): T;
  /** Cleans up a response that arrives after the call has timed out or was aborted. */
  discard?(value: T): void;
}

/** One unbatched request, with its retry state. */
class SingleRequest<T> extends Call implements Awaiting {
  readonly answerKind: number;
  readonly options: SingleOptions<T>;
  readonly #parts: PipelineParts;
  readonly #backoff: Backoff;
  readonly #resolve: (value: T) => void;
  #lastRefusal: EraftError | undefined;
  outstanding = false;

  constructor(
    parts: PipelineParts,
    options: SingleOptions<T>,
    resolve: (value: T) => void,
    reject: (error: unknown) => void,
  ) {
    super(options.deadline, reject);
    this.#parts = parts;
    this.options = options;
    this.answerKind = options.answerKind;
    this.#resolve = resolve;
    this.#backoff = new Backoff(parts.clock, parts.random, { firstMs: 10, mostMs: 500 });
  }

  send(): void {
    const { channel, pending, clock } = this.#parts;
    if (this.done || this.outstanding || !channel.isUp || this.#backoff.waiting) return;
    const { generation, frame, kind, group = DEFAULT_GROUP, neighbour, deadline } = this.options;
    if (generation !== undefined && generation !== channel.generation) {
      pending.reject(this, snapshotLost());
    } else {
      this.outstanding = true;
      channel.send(frame, kind, group, deadline - clock.now(), this, neighbour);
    }
  }

  /** Resends the request immediately after a reconnect. */
  resume(): void {
    this.#backoff.reset();
    this.send();
  }

  onAnswer(body: Uint8Array): void {
    const value = this.options.decode(body);
    this.outstanding = false;
    if (this.#parts.pending.settle(this)) this.#resolve(value);
    else this.options.discard?.(value);
  }

  onRefused(error: EraftError): void {
    this.outstanding = false;
    this.#lastRefusal = error;
    if (!mayRead(error) || error.code === this.options.final) {
      this.#parts.pending.reject(this, error);
      return;
    }
    if (isAboutReplica(error)) this.#parts.channel.fail(error);
    this.#backoff.wait(() => this.send());
  }

  onLost(): void {
    this.outstanding = false;
    if (this.options.generation !== undefined) this.#parts.pending.reject(this, snapshotLost());
  }

  withdraw(): undefined {
    this.#backoff.cancel();
    return undefined;
  }

  expired(): EraftError {
    const { channel } = this.#parts;
    return readExpired(this.options.what, channel.isUp ? this.#lastRefusal : channel.lastReason);
  }
}

/** Sends unbatched requests, and resends the pending ones after a reconnect. */
export class SingleRequests implements ChannelUser {
  readonly #parts: PipelineParts;
  readonly #pending = new Set<SingleRequest<unknown>>();

  constructor(parts: PipelineParts) {
    this.#parts = parts;
  }

  /** Sends a request immediately rather than at the end of the turn, because there is nothing to batch. */
  ask<T>(options: SingleOptions<T>): Promise<T> {
    let request: SingleRequest<T> | undefined;
    const answer = new Promise<T>((resolve, reject) => {
      if (options.signal?.aborted) throw aborted(options.signal, undefined);
      request = new SingleRequest(this.#parts, options, resolve, reject);
      this.#pending.add(request as SingleRequest<unknown>);
      this.#parts.pending.add(request, options.signal);
      request.send();
    });
    return answer.finally(() => this.#pending.delete(request as SingleRequest<unknown>));
  }

  onUp(): void {
    for (const request of [...this.#pending]) request.resume();
  }

  /** Rejects pending watch requests, which would otherwise be retried forever. Other calls end at their deadlines. */
  onDisplaced(reason: EraftError): void {
    for (const request of this.#pending) {
      if (request.options.kind === FRAME.watch) this.#parts.pending.reject(request, reason);
    }
  }

  onEnded(): void {
    // The client cancels all pending calls, including these.
  }
}

export function snapshotLost(): EraftError {
  return new EraftError(
    'ERAFT_SNAPSHOT_LOST',
    'the snapshot was lost because its node or connection is no longer available; start the scan again',
  );
}
