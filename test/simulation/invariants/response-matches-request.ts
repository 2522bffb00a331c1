import { FRAME, readFrameHeader } from '../../../ts/proto/frame.js';
import type { GroupContext, Invariant } from '../group-checker.js';

/**
 * A response is sent only once, and only on the connection of its request. Otherwise another client with the same
 * request id pending would accept it as its own.
 *
 * Source: docs/internals/protocol.md.
 */
export class ResponseMatchesRequest implements Invariant {
  readonly #context: Pick<GroupContext, 'fail'>;
  readonly #pendingRequests = new WeakMap<object, Set<number>>(); // request ids, by connection

  constructor(context: Pick<GroupContext, 'fail'>) {
    this.#context = context;
  }

  onRequest(connection: object, frame: Uint8Array): void {
    const { kind, request } = readFrameHeader(frame);
    if (kind === FRAME.cancelWatch) return; // it has no response of its own
    const pending = this.#pendingRequests.get(connection);
    if (pending === undefined) this.#pendingRequests.set(connection, new Set([request]));
    else pending.add(request);
  }

  onResponse(connection: object, frame: Uint8Array): void {
    const { kind, request } = readFrameHeader(frame);
    if (kind === FRAME.leader || request === 0) return; // a notification, not a response
    if (this.#pendingRequests.get(connection)?.delete(request) === true) return;
    this.#context.fail(
      'ResponseMatchesRequest',
      `a client receives a response to request ${request} (frame kind ${kind}), which is not pending on this connection`,
    );
  }
}
