// Bounds the events that a node sends to the event log in one batch. The log stores events in several *rings*, each
// for some types, so that frequent events evict only the older events of their own ring.
import { ringOf, type StoredEvent } from '../../proto/events.js';

/** The most distinct events of one type in a batch. Further ones are only counted, in summary events. */
const DISTINCT_MAX = 8;
/** The most users that get a summary event of their own, per type. All other users share one. */
const COUNTED_USERS_MAX = 4;
/** The size limit of an encoded event. It must match native/core/src/store/apply/events.rs. */
const EVENT_BYTES_MAX = 1024;
/** An event's message, detail and user are each cut to this many characters. */
const TEXT_LENGTH_MAX = 400;
/**
 * A range deletion of at least this many keys shares the limit and the ring of `flush` events (FLUSHDB and FLUSHALL),
 * so that frequent small deletions cannot evict it.
 */
export const LARGE_DELETION_KEYS = 100;

/** Holds and coalesces the events that a node has not sent yet. Each type has its own bound. */
export class EventBuffer {
  /** Ordered by their last occurrence. */
  readonly #events = new Map<string, { readonly event: StoredEvent; readonly isLarge: boolean }>();
  readonly #sizeByType = new Map<string, number>();

  get isEmpty(): boolean {
    return this.#events.size === 0;
  }

  add(newEvent: StoredEvent): void {
    const event = shorten(newEvent, TEXT_LENGTH_MAX);
    if (this.#tryAdd(event, DISTINCT_MAX)) return;
    const { timeMs, type, user, deletedCount } = event;
    const summary = { timeMs, type, deletedCount, message: `further ${type} events` };
    if (!this.#tryAdd({ ...summary, user }, DISTINCT_MAX + COUNTED_USERS_MAX))
      this.#tryAdd(summary, Number.POSITIVE_INFINITY);
  }

  /** Empties the buffer, and returns its events as the value of an `events` command. */
  take(): string {
    const lines = [...this.#events.values()].map(({ event, isLarge }) =>
      encodeLine(event, ringOf(isLarge ? 'flush' : event.type)),
    );
    this.#events.clear();
    this.#sizeByType.clear();
    return lines.join('\n');
  }

  #tryAdd(event: StoredEvent, sizeMax: number): boolean {
    const { type, node, shard, user, message, detail } = event;
    const key = JSON.stringify([type, node, shard, user, message, detail]);
    const earlier = this.#events.get(key);
    const isLarge = earlier?.isLarge || (event.deletedCount ?? 0) >= LARGE_DELETION_KEYS;
    if (earlier === undefined) {
      const countedAs = isLarge ? 'flush' : type;
      const size = this.#sizeByType.get(countedAs) ?? 0;
      if (size >= sizeMax) return false;
      this.#sizeByType.set(countedAs, size + 1);
    }
    this.#events.delete(key);
    this.#events.set(key, { event: earlier === undefined ? event : coalesce(earlier.event, event), isLarge });
    return true;
  }
}

/** Merges two equal events. It keeps the earlier time, because an operator restores to before a deletion began. */
function coalesce({ timeMs, count = 1, deletedCount = 0 }: StoredEvent, next: StoredEvent): StoredEvent {
  return { ...next, timeMs, count: count + 1, deletedCount: deletedCount + (next.deletedCount ?? 0) || undefined };
}

function shorten(event: StoredEvent, lengthMax: number): StoredEvent {
  const cut = (text: string): string => (text.length > lengthMax ? `${text.slice(0, lengthMax)}…` : text);
  const { message, detail, user } = event;
  return { ...event, message: cut(message), detail: detail && cut(detail), user: user && cut(user) };
}

/** A line is one letter that selects the ring (`a` is the first), followed by the event as JSON. */
function encodeLine(event: StoredEvent, ring: number): string {
  let json = JSON.stringify(event);
  for (let length = TEXT_LENGTH_MAX / 2; length > 0 && Buffer.byteLength(json) > EVENT_BYTES_MAX; length >>= 1)
    json = JSON.stringify(shorten(event, length));
  return String.fromCharCode('a'.charCodeAt(0) + ring) + json;
}
