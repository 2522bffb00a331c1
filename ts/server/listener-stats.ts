// The counters of a server's listeners, as plain data that can be sent between threads and added up.
import type { Pool } from '../base/pool.js';

export type RedisCounts = Record<
  'connections' | 'opened' | 'dropped' | 'commands' | 'errors' | 'subscriptions',
  number
>;

export interface ListenerStats {
  readonly webSocket: Readonly<Record<'open' | 'opened' | 'closedSlow' | 'paused' | 'frames' | 'inFlight', number>>;
  readonly http: Readonly<Record<'requests' | 'inFlight', number>>;
  /** Undefined if there is no Redis listener. */
  readonly redis: Readonly<RedisCounts> | undefined;
  /** The requests that the listeners have rejected themselves, by error code. */
  readonly rejected: Readonly<Record<string, number>>;
  /** By the name of their share of the memory budget. */
  readonly pools: Readonly<Record<string, Pick<Pool, 'used' | 'capacity' | 'evictions'>>>;
  /** For each listener thread, by its number, the time in which its event loop was not idle. */
  readonly busySeconds: Readonly<Record<string, number>>;
}

/** Adds the corresponding numbers of two objects, at any depth. A field may be missing from either. */
export function addCounts<T>(a: T, b: T): T {
  if (a === undefined || b === undefined) return a ?? b;
  if (typeof a === 'number') return (a + (b as number)) as T;
  const names = Object.keys({ ...(a as object), ...(b as object) }) as (keyof T)[];
  return Object.fromEntries(names.map((name) => [name, addCounts(a?.[name], b?.[name])])) as T;
}
