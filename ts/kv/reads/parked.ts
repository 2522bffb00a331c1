// Backpressure for reads. A read is parked (set aside before it executes) while its sink has too much unsent data. The
// sink is the connection, or group of connections, that receives the response.
import type { PendingRequest } from '../pending-request.js';
import type { ResponseSink } from '../requester.js';
import type { PendingScan, ReadRound } from './read-round.js';

interface ParkedRequest {
  /** Becomes invalid if the replica stops or loses leadership. */
  readonly round: ReadRound;
  readonly pending: PendingRequest;
  /** True if the response is known or expected to be large. */
  readonly isLarge: boolean;
}

export interface ParkedPointRead extends ParkedRequest {
  readonly kind: 'point';
  /** The encoded request. */
  readonly body: Uint8Array;
  /** The id of the callback that receives the storage engine's result. A scan gets one only when it starts. */
  readonly tag: number;
}

/** A read or scan that is paused because its connection cannot accept the response yet. */
export type ParkedRead = ParkedPointRead | (ParkedRequest & { readonly kind: 'scan'; readonly scan: PendingScan });

/**
 * The parked reads of one sink. Small responses do not wait for large ones, because one sink may serve many clients
 * (all HTTP clients share one).
 */
interface SinkQueues {
  smallReads: ParkedRead[];
  largeReads: ParkedRead[];
}

/** Returns whether a sink can accept a large or a small response now. */
export function canAccept({ sendCapacity = 'any' }: ResponseSink, isLarge: boolean): boolean {
  return sendCapacity === 'any' || (sendCapacity === 'small' && !isLarge);
}

/** Holds reads until their clients have consumed earlier responses. */
export class ParkedReads {
  readonly #queuesBySink = new Map<ResponseSink, SinkQueues>();

  get isEmpty(): boolean {
    return this.#queuesBySink.size === 0;
  }

  add(parked: ParkedRead): void {
    const { sink } = parked.pending;
    const queues = this.#queuesBySink.get(sink) ?? { smallReads: [], largeReads: [] };
    this.#queuesBySink.set(sink, queues);
    (parked.isLarge ? queues.largeReads : queues.smallReads).push(parked);
  }

  /**
   * Removes and returns up to one small and one large read per sink. A read is ready if its sink can accept the
   * response, or has disconnected.
   */
  takeReady(): ParkedRead[] {
    const ready: ParkedRead[] = [];
    for (const [sink, { smallReads, largeReads }] of this.#queuesBySink) {
      if (!sink.alive || canAccept(sink, /* isLarge */ false)) ready.push(...smallReads.splice(0, 1));
      if (!sink.alive || canAccept(sink, /* isLarge */ true)) ready.push(...largeReads.splice(0, 1));
      if (smallReads.length + largeReads.length === 0) this.#queuesBySink.delete(sink);
    }
    return ready;
  }

  /** Removes the reads that have timed out, whose client has disconnected, or whose `round` is no longer valid. */
  sweep(onRemoved: (parked: ParkedRead) => void): void {
    const shouldKeep = (parked: ParkedRead): boolean => {
      if (!parked.pending.releaseIfAbandoned() && !parked.round.isInvalid) return true;
      onRemoved(parked);
      return false;
    };
    for (const [sink, queues] of this.#queuesBySink) {
      queues.smallReads = queues.smallReads.filter(shouldKeep);
      queues.largeReads = queues.largeReads.filter(shouldKeep);
      if (queues.smallReads.length + queues.largeReads.length === 0) this.#queuesBySink.delete(sink);
    }
  }
}
