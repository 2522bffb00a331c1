import { META_GROUP } from '../../ts/proto/frame.js';
import type { Message } from '../../ts/raft/messages.js';
import type { SplitChild } from '../../ts/storage/index.js';
import type { Head, Recovered, Submission } from './disk-image.js';
import type { Holding } from './holding.js';
import type { Origin } from './holdings.js';
import { OF_EACH_GROUP } from './invariants/index.js';
import { covers, EVERYTHING, parted, type Scope } from './scope.js';

/** Identifies the committed entry at some index. */
export interface Committed {
  readonly term: number;
  readonly crc: number;
}

/** The state of a group that its invariants can read, and the function with which they report violations. */
export interface World {
  /** The split that created the group. Null for the meta group. */
  readonly origin: Origin | null;
  /** Every replica that the group has ever had. */
  readonly holdings: readonly Holding[];
  /** All entries that any replica has committed, with entry `index` at `index - 1`. */
  readonly committed: readonly Committed[];
  /** Appends an entry to `committed`. */
  commit(entry: Head): void;
  /** Returns the group's key range after entry `index` is applied. */
  scopeAt(index: number): Scope;
  fail(invariant: string, what: string): void;
}

/**
 * An invariant, as a set of optional hooks. A hook does not throw and does not affect the run. An invariant keeps its
 * state across node restarts, because votes and acknowledgements outlive a process.
 */
export interface Invariant {
  /** Called when a replica first appears on a node. */
  came?(holding: Holding): void;
  /** Called when a node has applied the split that creates this replica. */
  born?(holding: Holding, birth: SplitChild): void;
  /** Called when a node has opened its disk. `recovered` is null if the disk has no state for the group. */
  started?(holding: Holding, recovered: Recovered | null): void;
  onSubmit?(holding: Holding, submission: Submission): void;
  /** Called when a replica sends a Raft message. */
  onSend?(from: Holding, message: Message): void;
  /** Called when a client sends a frame. */
  asked?(connection: object, frame: Uint8Array): void;
  /** Called when a node sends a frame to a client, whether or not it arrives. */
  answered?(connection: object, frame: Uint8Array): void;
  /** Called after a run with shards for each batch that was applied. `batch` has the form `group/session/sequence`. */
  applied?(batch: string): void;
  /** Called after every event on the replica's node, while the node is up. */
  afterEvent?(holding: Holding): void;
  /**
   * Called periodically while the node's storage is healthy, for checks that are too expensive to run after every
   * event.
   */
  deepCheck?(holding: Holding): void;
}

type Question = keyof Invariant;
type Asked<Q extends Question> = Invariant & Required<Pick<Invariant, Q>>;

/** Returns the invariants that implement `hook`. Callers filter once, because some hooks run after every event. */
export function asking<Q extends Question>(invariants: readonly Invariant[], question: Q): readonly Asked<Q>[] {
  return invariants.filter((invariant): invariant is Asked<Q> => invariant[question] !== undefined);
}

/** Runs the invariants of one group, and tracks its committed log and key range. */
export class GroupWorld implements World {
  readonly group: number;
  readonly origin: Origin | null;
  readonly holdings: Holding[] = [];
  readonly committed: Committed[];
  readonly #fail: World['fail'];
  /** The group's key ranges over time, each with the index from which it applies. */
  readonly #scopes: { readonly from: number; readonly scope: Scope }[];
  readonly #off = new Map<number, Scope>();
  readonly #all: readonly Invariant[];
  readonly #submitHooks: readonly Asked<'onSubmit'>[];
  readonly #sendHooks: readonly Asked<'onSend'>[];
  readonly #afterEventHooks: readonly Asked<'afterEvent'>[];
  readonly #deepCheckHooks: readonly Asked<'deepCheck'>[];

  /** A split child receives the parent's log up to the split as `committed`. */
  constructor(
    group: number,
    { origin, scope, committed }: Pick<GroupWorld, 'origin' | 'committed'> & { readonly scope: Scope },
    fail: World['fail'],
  ) {
    this.group = group;
    this.origin = origin;
    this.committed = committed;
    this.#scopes = [{ from: 0, scope }];
    this.#fail = fail;
    const all = OF_EACH_GROUP.map((make) => make(this));
    this.#all = all;
    this.#submitHooks = asking(all, 'onSubmit');
    this.#sendHooks = asking(all, 'onSend');
    this.#afterEventHooks = asking(all, 'afterEvent');
    this.#deepCheckHooks = asking(all, 'deepCheck');
  }

  fail(invariant: string, what: string): void {
    this.#fail(invariant, this.group === META_GROUP ? what : `in group ${this.group}, ${what}`);
  }

  commit({ index, term, crc, split }: Head): void {
    this.committed.push({ term, crc });
    const parts = split === undefined ? null : parted(this.scopeAt(index), split.key);
    if (split === undefined || parts === null) return;
    this.#scopes.push({ from: index, scope: parts.kept });
    this.#off.set(split.group, parts.off);
  }

  /** Returns the range that a split gave to the child `group`, or undefined if there was no such split. */
  partedWith(group: number): Scope | undefined {
    return this.#off.get(group);
  }

  /** Returns the child to which a split moved this key, or 0 if there is none. */
  heirOf(key: string): number {
    return [...this.#off].find(([, scope]) => covers(scope, key))?.[0] ?? 0;
  }

  readonly scopeAt = (index: number): Scope => this.#scopes.findLast(({ from }) => from <= index)?.scope ?? EVERYTHING;

  came(holding: Holding): void {
    for (const invariant of this.#all) invariant.came?.(holding);
    this.holdings.push(holding);
  }

  started(holding: Holding, recovered: Recovered | null): void {
    for (const invariant of this.#all) invariant.started?.(holding, recovered);
  }

  onSubmit(holding: Holding, submission: Submission): void {
    for (const invariant of this.#submitHooks) invariant.onSubmit(holding, submission);
  }

  onSend(from: Holding, message: Message): void {
    for (const invariant of this.#sendHooks) invariant.onSend(from, message);
  }

  afterEvent(holding: Holding): void {
    for (const invariant of this.#afterEventHooks) invariant.afterEvent(holding);
  }

  deepCheck(holding: Holding): void {
    for (const invariant of this.#deepCheckHooks) invariant.deepCheck(holding);
  }
}
