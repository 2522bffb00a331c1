import type { Room } from '../../base/room.js';
import type { Pending } from '../pending.js';
import type { Reader } from '../requester.js';
import type { Round, Scan } from './round.js';

/** A read or scan that is paused because its connection lacks send capacity. For a scan, `tag` is zero. */
export interface Parked {
  /** The round in which the request arrived. */
  readonly round: Round;
  readonly pending: Pending;
  readonly body: Uint8Array;
  readonly tag: number;
  readonly scan: Scan | null;
  /** True if the response is known or expected to be large. */
  readonly large: boolean;
}

/**
 * The parked reads of one response sink. Small responses do not wait for large ones, because all HTTP clients share one
 * sink.
 */
interface Lot {
  small: Parked[];
  large: Parked[];
}

export function hasRoom({ room = 'any' }: { readonly room?: Room }, large: boolean): boolean {
  return room === 'any' || (room === 'small' && !large);
}

/** Holds reads until their clients have consumed earlier responses. */
export class ParkedReads {
  readonly #lots = new Map<Reader, Lot>();

  get isEmpty(): boolean {
    return this.#lots.size === 0;
  }

  put(parked: Parked): void {
    const { reader } = parked.pending;
    const lot = this.#lots.get(reader) ?? { small: [], large: [] };
    this.#lots.set(reader, lot);
    (parked.large ? lot.large : lot.small).push(parked);
  }

  /**
   * Removes and returns up to one small and one large read from each sink that has capacity for it or has disconnected.
   */
  take(): Parked[] {
    const taken: Parked[] = [];
    for (const [reader, { small, large }] of this.#lots) {
      if (!reader.alive || hasRoom(reader, false)) taken.push(...small.splice(0, 1));
      if (!reader.alive || hasRoom(reader, true)) taken.push(...large.splice(0, 1));
      if (small.length + large.length === 0) this.#lots.delete(reader);
    }
    return taken;
  }

  /** Removes the reads that have timed out, whose requester has disconnected, or whose round is no longer valid. */
  sweep(forget: (parked: Parked) => void): void {
    const isLeft = (parked: Parked): boolean => {
      if (!parked.pending.abandoned() && !parked.round.isLost) return true;
      forget(parked);
      return false;
    };
    for (const [reader, lot] of this.#lots) {
      lot.small = lot.small.filter(isLeft);
      lot.large = lot.large.filter(isLeft);
      if (lot.small.length + lot.large.length === 0) this.#lots.delete(reader);
    }
  }
}
