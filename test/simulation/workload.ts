// Generates client requests: operations of every kind on a few keys, in which every written value is unique.
import type { EraftError } from '../../ts/base/errors.js';
import type { KeyValue, Operation, ScanOptions } from '../../ts/client/key-value.js';
import type { Prng } from '../../ts/simulation/chance.js';
import type { Change, Condition, HistoryRecorder, Input, Output, Seen } from './linearizability/history.js';
import { writtenBy } from './linearizability/tasks.js';

export type Store = KeyValue<string, string>;

/** One request: its description for the history, and the function that performs it. */
export interface Task {
  readonly input: Input;
  readonly call: (store: Store) => Promise<Output>;
}

/** The state that a caller keeps between calls. */
export interface Memory {
  /** The highest revision in any response so far. */
  revision: number;
}

export interface WorkloadOptions {
  /** The number of keys of each kind: registers, lists and numbers. */
  readonly keys: number;
  /** The fraction of calls that are reads. */
  readonly reads: number;
  readonly valueBytes: number;
  /**
   * A positive value means that there may be several shards. Range deletions then have no limit, because the effect of
   * a limited one on a single key cannot be checked.
   */
  readonly placeEveryMs?: number;
}

const SCAN_LIMIT = 4;
/** The fraction of reads that read all keys. */
const ALL = 0.02;
/** With shards, the fraction of calls that deliberately span several of them. */
const WIDE = 0.25;

/** Returns whether the entry belongs to this workload. Keys with a tilde belong to coordination-workload.ts. */
export function isOfWorkload({ key }: Seen): boolean {
  return key?.includes('~') !== true;
}

export class Workload {
  readonly #options: WorkloadOptions;
  readonly #chance: Prng;
  #made = 0;
  /** The most recent successful transaction. */
  #latest: { readonly keys: readonly string[]; readonly revision: number } | null = null;
  /** Revision conditions that held at the most recent cross-shard read. */
  #read: readonly Condition[] = [];

  constructor(options: WorkloadOptions, chance: Prng) {
    this.#options = options;
    this.#chance = chance;
  }

  /**
   * All keys of the workload. The prefix gives the kind: `r` registers (put), `l` lists (append), `n` numbers
   * (increment).
   */
  get keys(): string[] {
    return ['r', 'l', 'n'].flatMap((letter) => Array.from({ length: this.#options.keys }, (_, i) => `${letter}${i}`));
  }

  next(memory: Memory, readsOnly = false): Task {
    const c = this.#chance;
    const isWide = this.#hasShards && c.chance(WIDE);
    if (c.chance(this.#options.reads) || readsOnly) {
      if (isWide) return this.#wideRead();
      if (c.chance(ALL)) return this.readAll();
      return c.pick([
        () => this.#get(1, memory),
        () => this.#get(1, memory),
        () => this.#get(3, memory),
        () => this.#scan(),
      ])();
    }
    if (isWide) return this.#transact(c.chance(0.3) ? this.#read : [], 2);
    const put = () => this.#put();
    const append = () => this.#append();
    const increment = () => this.#increment();
    const swap = () => this.#swap();
    const rare = c.pick([
      () => this.#delete(),
      () => this.#deleteRange(),
      () => this.#transact(c.chance(0.5) ? [this.#condition(this.#anyKey())] : [], 1),
    ]);
    return c.pick([put, put, put, append, append, append, append, increment, increment, swap, rare])();
  }

  /** Returns a request that reads all keys at once. */
  readAll(): Task {
    return get(this.keys, {});
  }

  /** Returns one read request for each key that `shouldRead` accepts. */
  readEach(isAsked: (key: string) => boolean): Task[] {
    return this.keys.filter(isAsked).map((key) => get([key], {}));
  }

  get #hasShards(): boolean {
    return (this.#options.placeEveryMs ?? 0) > 0;
  }

  /**
   * Returns a cross-shard read. It often reads the keys of the last transaction, whose locks may still be unresolved.
   */
  #wideRead(): Task {
    const c = this.#chance;
    if (c.chance(0.1))
      return scan({ first: this.#key('l'), end: 'r~', reverse: c.chance(0.3), snapshot: true, pageBytes: 1_024 });
    if (this.#latest !== null && c.chance(0.4)) {
      const { keys, revision } = this.#latest;
      return c.chance(0.5) ? get(keys, {}) : get([c.pick(keys)], { stale: true, minRevision: revision });
    }
    const keys = c.shuffled(this.keys).slice(0, 2 + c.below(5));
    const { input, call } = get(keys, {});
    return {
      input,
      call: async (store) => {
        const output = await call(store);
        this.#read = keys.slice(0, 2).map((key, i) => ({ key, revision: output.entries?.[i]?.revision ?? 0 }));
        return output;
      },
    };
  }

  #key(letter: string): string {
    return `${letter}${this.#chance.below(this.#options.keys)}`;
  }

  #anyKey(): string {
    return this.#key(this.#chance.pick(['r', 'l', 'n']));
  }

  #value(): string {
    return `${++this.#made}`.padEnd(this.#chance.below(this.#options.valueBytes), '.');
  }

  /**
   * Returns a unique suffix to append. It is short because lists keep growing, and ends with ';' so that they can be
   * parsed.
   */
  #mark(): string {
    return `${++this.#made};`;
  }

  #get(most: number, memory: Memory): Task {
    const keys = [...new Set(Array.from({ length: 1 + this.#chance.below(most) }, () => this.#anyKey()))];
    const stale = this.#chance.chance(0.15);
    return get(keys, stale ? { stale, minRevision: this.#chance.chance(0.5) ? memory.revision : 0 } : {});
  }

  #scan(): Task {
    return scan({ ...this.#range(), reverse: this.#chance.chance(0.3), snapshot: this.#chance.chance(0.3) });
  }

  #range(): { first: string; end: string; limit: number } {
    const letter = this.#chance.pick(['r', 'l', 'n']);
    const first = this.#key(letter);
    const end = this.#chance.chance(0.5) ? `${letter}~` : `${first}~`;
    return { first, end, limit: 1 + this.#chance.below(SCAN_LIMIT) };
  }

  #put(): Task {
    const [key, value] = [this.#key('r'), this.#value()];
    const previous = this.#chance.chance(0.3);
    return {
      input: { op: 'put', key, value },
      call: async (store) => replaced(await store.put(key, value, { previous }), previous),
    };
  }

  #delete(): Task {
    const key = this.#anyKey();
    const previous = this.#chance.chance(0.5);
    return {
      input: { op: 'delete', key },
      call: async (store) => replaced(await store.delete(key, { previous }), previous),
    };
  }

  #append(): Task {
    const [key, value] = [this.#key('l'), this.#mark()];
    return { input: { op: 'append', key, value }, call: (store) => store.append(key, value) };
  }

  #increment(): Task {
    const [key, by] = [this.#key('n'), ++this.#made]; // unique, so a sum mostly reveals its increments
    return { input: { op: 'increment', key, by }, call: (store) => store.increment(key, by) };
  }

  #deleteRange(): Task {
    const { first, end, limit: most } = this.#range();
    const limit = this.#hasShards ? undefined : most;
    return {
      input: { op: 'deleteRange', first, end, limit },
      call: (store) =>
        store.deleteRange(limit === undefined ? { gte: first, lt: end } : { gte: first, lt: end, limit }),
    };
  }

  /** Returns a random condition, chosen so that both outcomes occur. */
  #condition(key: string): Condition {
    return this.#chance.chance(0.7)
      ? { key, exists: this.#chance.chance(0.5) }
      : { key, revision: this.#chance.below(this.#made) };
  }

  #swap(): Task {
    const [key, value] = [this.#key('r'), this.#value()];
    const when = this.#condition(key);
    return {
      input: { op: 'transact', when: [when], changes: [{ put: key, value }] },
      call: async (store) => decided(await store.compareAndSwap(when, value)),
    };
  }

  #transact(when: readonly Condition[], changesMin: number): Task {
    const changes: Change[] = Array.from({ length: changesMin + this.#chance.below(3) }, () => this.#change());
    const input = { op: 'transact', when, changes } as const;
    return {
      input,
      call: async (store) => {
        const decision = await store.transact(changes as Operation[], { when });
        if (decision.ok) this.#latest = { keys: [...writtenBy(input)], revision: decision.revision };
        return decided(decision);
      },
    };
  }

  #change(): Change {
    const make: (() => Change)[] = [
      () => ({ put: this.#key('r'), value: this.#value() }),
      () => ({ append: this.#key('l'), value: this.#mark() }),
      () => ({ increment: this.#key('n'), by: ++this.#made }),
      () => ({ delete: this.#anyKey() }),
    ];
    return this.#chance.pick(make)();
  }
}

interface Told {
  readonly value: string;
  readonly revision: number;
}

function get(keys: readonly string[], mode: { stale?: boolean; minRevision?: number }): Task {
  const { stale = false, minRevision = 0 } = mode;
  const consistency = stale ? 'stale' : 'linearizable';
  return {
    input: { op: 'get', keys, ...mode },
    call: async (store) => ({
      entries: (await store.getMany(keys, { consistency, minRevision })).map((entry) => seen(entry)),
    }),
  };
}

function scan(
  asked: { first: string; end: string } & Pick<ScanOptions, 'limit' | 'reverse' | 'snapshot' | 'pageBytes'>,
): Task {
  const { first, end, ...how } = asked;
  return {
    input: { op: 'scan', ...asked },
    call: async (store) => {
      const entries: Seen[] = [];
      for await (const { key, value, revision } of store.scan({
        gte: first,
        lt: end,
        ...how,
      }))
        entries.push({ key, value, revision });
      return { entries: entries.filter(isOfWorkload) };
    },
  };
}

function seen(entry: Told | undefined): Seen | null {
  return entry === undefined ? null : { value: entry.value, revision: entry.revision };
}

function replaced(
  written: { readonly revision: number; readonly previous?: Told | undefined },
  previous: boolean,
): Output {
  const { revision } = written;
  return previous ? { revision, previous: seen(written.previous) } : { revision };
}

type Decided =
  | { ok: true; revision: number }
  | { ok: false; failed: readonly { index: number; current: Told | undefined }[] };

function decided(decision: Decided): Output {
  if (decision.ok) return { revision: decision.revision };
  return { failed: decision.failed.map(({ index, current }) => ({ index, current: seen(current) })) };
}

/** Returns the highest revision in a response. */
export function revisionIn(output: Output): number {
  const revisions = (output.entries ?? []).map((entry) => entry?.revision ?? 0);
  return Math.max(output.revision ?? 0, ...revisions);
}

/** Records a failed call in the history. Returns whether its outcome is unknown. */
export function recordFailure(
  history: HistoryRecorder,
  op: number,
  { input }: Task,
  error: EraftError,
  t: number,
): boolean {
  if (error.code === 'ERAFT_NOT_A_NUMBER' || error.code === 'ERAFT_OUT_OF_RANGE') {
    history.returned(op, { refused: true }, t);
    return false;
  }
  const reads = input.op === 'get' || input.op === 'scan';
  const outcome = reads ? 'not-applied' : (error.outcome ?? 'unknown');
  history.failed(op, outcome, t);
  return outcome === 'unknown';
}
