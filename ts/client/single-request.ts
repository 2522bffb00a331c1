// Requests that are not batched, such as scan pages, watch polls, status and administrative requests. They are safe to
// repeat, so they are retried until they get a response or time out.
import { EraftError } from '../base/errors.js';
import { FRAME, META_GROUP } from '../proto/frame.js';
import { Backoff } from './backoff.js';
import { abortError, Call } from './call.js';
import { type ChannelListener, isNodeFailure, type ResponseHandler } from './channel.js';
import type { PipelineDeps } from './pipeline-deps.js';
import { isRetryableRead, readTimeoutError } from './reads/call.js';

export interface SingleRequestOptions<T> {
  readonly frame: Uint8Array;
  /** The `FRAME` kinds of the request and of the expected response. */
  readonly kind: number;
  readonly responseKind: number;
  /** The target Raft group. Default: the meta group, which stores the cluster's metadata. */
  readonly group?: number;
  /**
   * The group of the shard that follows `group` in the client's shard map. A node whose own map differs rejects the
   * request.
   */
  readonly neighbor?: number;
  /** Describes the request in error messages. */
  readonly description: string;
  readonly deadline: number;
  readonly signal: AbortSignal | undefined;
  /**
   * If set, the request may be sent only on the connection with this `Channel.generation`, which counts connections. It
   * is for requests that read from a snapshot that the node keeps for one connection. After a reconnect they fail with
   * ERAFT_SNAPSHOT_LOST.
   */
  readonly generation: number | undefined;
  /** An error code that is passed to the caller instead of being retried. */
  readonly noRetryCode?: EraftError['code'] | undefined;
  /** Decodes the response. @throws ERAFT_BAD_REQUEST if it is malformed. */
  decode(body: Uint8Array): T;
  /** Cleans up a response that arrives after the call has timed out or was aborted. */
  discard?(value: T): void;
}

/** One unbatched request, with its retry state. */
class SingleRequest<T> extends Call implements ResponseHandler {
  readonly responseKind: number;
  readonly options: SingleRequestOptions<T>;
  readonly #deps: PipelineDeps;
  readonly #backoff: Backoff;
  readonly #resolve: (value: T) => void;
  #lastError: EraftError | undefined;
  isInFlight = false;

  constructor(
    deps: PipelineDeps,
    options: SingleRequestOptions<T>,
    resolve: (value: T) => void,
    reject: (error: unknown) => void,
  ) {
    super(options.deadline, reject);
    this.#deps = deps;
    this.options = options;
    this.responseKind = options.responseKind;
    this.#resolve = resolve;
    this.#backoff = new Backoff(deps.clock, deps.random, { initialMs: 10, maxMs: 500 });
  }

  send(): void {
    const { channel, pending, clock } = this.#deps;
    if (this.isSettled || this.isInFlight || !channel.isUp || this.#backoff.isWaiting) return;
    const { generation, frame, kind, group = META_GROUP, neighbor, deadline } = this.options;
    if (generation !== undefined && generation !== channel.generation) {
      pending.reject(this, snapshotLost());
    } else {
      this.isInFlight = true;
      channel.send(frame, kind, group, deadline - clock.now(), this, neighbor);
    }
  }

  /** Resends the request immediately after a reconnect. */
  resume(): void {
    this.#backoff.reset();
    this.send();
  }

  onResponse(body: Uint8Array): void {
    const value = this.options.decode(body);
    this.isInFlight = false;
    // `settle` stops tracking the call, and returns false if it was already rejected.
    if (this.#deps.pending.settle(this)) this.#resolve(value);
    else this.options.discard?.(value);
  }

  onRejected(error: EraftError): void {
    this.isInFlight = false;
    this.#lastError = error;
    if (!isRetryableRead(error) || error.code === this.options.noRetryCode) {
      this.#deps.pending.reject(this, error);
      return;
    }
    // Disconnect from a failed node, so that the retry can go to another one.
    if (isNodeFailure(error)) this.#deps.channel.fail(error);
    this.#backoff.wait(() => this.send());
  }

  onLost(): void {
    this.isInFlight = false;
    if (this.options.generation !== undefined) this.#deps.pending.reject(this, snapshotLost());
  }

  /** Called when the request times out or is cancelled. */
  withdraw(): undefined {
    this.#backoff.cancel();
    return undefined;
  }

  timeoutError(): EraftError {
    const { channel } = this.#deps;
    return readTimeoutError(this.options.description, channel.isUp ? this.#lastError : channel.lastDownReason);
  }
}

/** Sends unbatched requests, and resends the pending ones after a reconnect. */
export class SingleRequests implements ChannelListener {
  readonly #deps: PipelineDeps;
  readonly #requests = new Set<SingleRequest<unknown>>();

  constructor(deps: PipelineDeps) {
    this.#deps = deps;
  }

  /** Sends a request immediately rather than at the end of the event-loop turn, because there is nothing to batch. */
  send<T>(options: SingleRequestOptions<T>): Promise<T> {
    let request: SingleRequest<T> | undefined;
    const response = new Promise<T>((resolve, reject) => {
      if (options.signal?.aborted) throw abortError(options.signal, /* write outcome */ undefined);
      request = new SingleRequest(this.#deps, options, resolve, reject);
      this.#requests.add(request as SingleRequest<unknown>);
      this.#deps.pending.add(request, options.signal);
      request.send();
    });
    return response.finally(() => this.#requests.delete(request as SingleRequest<unknown>));
  }

  onUp(): void {
    for (const request of [...this.#requests]) request.resume();
  }

  /**
   * Called when the transport has been down for a long time, and an endpoint has reported a different cluster id.
   * Rejects pending watch requests, which would otherwise be retried forever. Other calls end at their deadlines.
   */
  onForeignCluster(reason: EraftError): void {
    for (const request of this.#requests) {
      if (request.options.kind === FRAME.watch) this.#deps.pending.reject(request, reason);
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
