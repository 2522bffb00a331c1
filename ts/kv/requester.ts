import type { SendCapacity } from '../base/send-capacity.js';
import type { Caller } from './auth/access-control.js';

/** The sender of a request: a client connection, a forwarding peer, or an in-process client. */
export interface Requester extends ResponseSink {
  /**
   * Delivers one whole response frame (header and body). The frame is valid only during the call, so copy it or send it
   * immediately. Must not throw.
   */
  reply(frame: Uint8Array): void;
  /**
   * The connection that this requester shares with others, such as the one to a forwarding peer. If absent, the
   * requester is its own sink.
   */
  readonly sink?: ResponseSink;
  /** The id that a forwarding peer gave to the request. Unlike the client's request id, it is unique for the sink. */
  readonly forwardId?: number;
  /** True if this node sends the request on its own behalf (internal-client.ts). */
  readonly isInternal?: boolean;
  /** True if a listener sends the request on behalf of one of its users, and records the request's events itself. */
  readonly isShared?: boolean;
  /** The authenticated identity and permissions of the client. */
  readonly caller?: Caller | undefined;
  /** The user on whose behalf a listener or a peer sends the request. A listener names only restricted users. */
  readonly user?: string | undefined;
}

/** A destination for responses, to which backpressure applies. */
export interface ResponseSink {
  /** False after a disconnect. No further responses are sent. */
  readonly alive: boolean;
  /**
   * The size class of read responses that the sink can accept now: 'any' (the default), 'small' or 'none'. A read that
   * does not fit is retried when `KvService.resumeReads` is called, and on each tick.
   */
  readonly sendCapacity?: SendCapacity | undefined;
}

/** Returns the connection on which a response is sent, and to which backpressure applies. */
export function sinkOf(requester: Requester): ResponseSink {
  return requester.sink ?? requester;
}

/**
 * Identifies who holds a shared resource: a user that has a fair share, over all its connections, or else a requester.
 */
export function holderOf(requester: Requester): object {
  return requester.caller?.fairShare ?? requester;
}

export function userOf({ caller, user }: Requester): string | undefined {
  return caller?.name ?? user;
}

/** Returns whether the requester is the application that embeds this node, in any thread or process. */
export function isEmbedded({ caller, forwardId, isInternal, isShared }: Requester): boolean {
  return caller === undefined && forwardId === undefined && !isInternal && !isShared;
}
