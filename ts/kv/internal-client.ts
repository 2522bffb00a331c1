import { EraftError } from '../base/errors.js';
import { decodeError } from '../proto/connection-frames.js';
import { FRAME, frameBody } from '../proto/frame.js';
import { malformed } from '../proto/table-reader.js';
import { PendingRequest } from './pending-request.js';
import type { Requester } from './requester.js';
import type { Router } from './routing/router.js';

/** The body of the expected response, which is valid only during the callback, or the reason why there is none. */
export type InternalResponse = Uint8Array | EraftError;

const NOTIFY_TIMEOUT_MS = 1_000;
const DISCARD_RESPONSE: Requester = { alive: true, isInternal: true, reply: () => undefined };

/**
 * Sends the requests that the node makes on its own behalf. A request is routed like that of a client, by the group and
 * with the timeout in its header, unless it is addressed to a peer. It is never retried.
 */
export class InternalClient {
  readonly #router: Router;

  constructor(router: Router) {
    this.#router = router;
  }

  /** Calls `onResponse` exactly once, possibly before it returns. `responseKind` is the expected `FRAME` value. */
  send(frame: Uint8Array, responseKind: number, onResponse: (response: InternalResponse) => void): void {
    this.#router.handle(frame, internalRequester(responseKind, onResponse));
  }

  /** Resolves with the result of `decode`, whose argument is valid only during the call. */
  request<T>(frame: Uint8Array, responseKind: number, decode: (body: Uint8Array) => T): Promise<T> {
    return responseTo((requester) => this.#router.handle(frame, requester), responseKind, decode);
  }

  /** Like `request`, but `node` itself must respond. Rejects with ERAFT_UNAVAILABLE if that node is unreachable. */
  requestFromPeer<T>(
    node: number,
    frame: Uint8Array,
    responseKind: number,
    decode: (body: Uint8Array) => T,
    timeoutMs: number,
  ): Promise<T> {
    const send = (requester: Requester): void => {
      if (!this.#router.sendToPeer(frame, requester, node, timeoutMs))
        throw new EraftError('ERAFT_UNAVAILABLE', `node ${node} is unreachable`);
    };
    return responseTo(send, responseKind, decode);
  }

  /** Returns a request for the caller to propose on a local replica. It is not routed, and has no deadline. */
  createLocalWrite(group: number, onResponse: (response: InternalResponse) => void): PendingRequest {
    const requester = internalRequester(FRAME.writeReply, onResponse);
    return new PendingRequest(this.#router, requester, FRAME.write, group, /* requestId */ 0, Number.POSITIVE_INFINITY);
  }

  /** Sends a request whose outcome does not matter. */
  notify(frame: Uint8Array): void {
    this.#router.handle(frame, DISCARD_RESPONSE);
  }

  notifyPeer(node: number, frame: Uint8Array): void {
    this.#router.sendToPeer(frame, DISCARD_RESPONSE, node, NOTIFY_TIMEOUT_MS);
  }
}

/** Returns the requester of one internal request. It skips leader hints, which can precede the response. */
function internalRequester(responseKind: number, onResponse: (response: InternalResponse) => void): Requester {
  return {
    alive: true,
    isInternal: true,
    reply(frame) {
      if (frame[0] !== FRAME.leader) onResponse(readResponse(frame, responseKind));
    },
  };
}

/** Never throws. A malformed response, which a correct node does not send, leaves the outcome unknown. */
export function readResponse(frame: Uint8Array, responseKind: number): InternalResponse {
  try {
    if (frame[0] === responseKind) return frameBody(frame);
    if (frame[0] === FRAME.error) return decodeError(frameBody(frame));
    throw malformed(`frame kind ${frame[0]}`);
  } catch (cause) {
    return malformedResponse(cause);
  }
}

/** The `decode` argument for a caller that keeps the body. */
export function copyBody(body: Uint8Array): Uint8Array {
  return new Uint8Array(body);
}

/** Passes a new requester to `send`, and resolves with the decoded response that the requester receives. */
export function responseTo<T>(
  send: (requester: Requester) => void,
  responseKind: number,
  decode: (body: Uint8Array) => T,
): Promise<T> {
  return new Promise((resolve, reject) => {
    const settle = (response: InternalResponse): void => {
      try {
        if (EraftError.is(response)) reject(response);
        else resolve(decode(response));
      } catch (cause) {
        reject(malformedResponse(cause));
      }
    };
    send(internalRequester(responseKind, settle));
  });
}

function malformedResponse(cause: unknown): EraftError {
  return new EraftError('ERAFT_OUTCOME_UNKNOWN', 'received a malformed response', { cause });
}
