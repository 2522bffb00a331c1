import { FRAME, readFrameHeader } from '../../../ts/proto/frame.js';
import type { Invariant, World } from '../world.js';

/**
 * A response is sent only once, and only on the connection of its request. Otherwise a client that waits with the same
 * request id would accept it as its own.
 *
 * Source: docs/protocol.md, "Frames".
 */
export class AnsweredAsAsked implements Invariant {
  readonly #world: Pick<World, 'fail'>;
  readonly #open = new WeakMap<object, Set<number>>(); // request ids, by connection

  constructor(world: Pick<World, 'fail'>) {
    this.#world = world;
  }

  asked(connection: object, frame: Uint8Array): void {
    const { request } = readFrameHeader(frame);
    const open = this.#open.get(connection);
    if (open === undefined) this.#open.set(connection, new Set([request]));
    else open.add(request);
  }

  answered(connection: object, frame: Uint8Array): void {
    const { kind, request } = readFrameHeader(frame);
    if (kind === FRAME.leader || request === 0) return; // a notification, not a response
    if (this.#open.get(connection)?.delete(request) === true) return;
    this.#world.fail(
      'AnsweredAsAsked',
      `a client receives a response to request ${request} (frame kind ${kind}), which is not pending on this connection`,
    );
  }
}
