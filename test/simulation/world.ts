import { DEFAULT_GROUP } from '../../ts/proto/frame.js';
import type { Message } from '../../ts/raft/messages.js';
import type { GroupBirth } from '../../ts/storage/index.js';
import type { Head, Recovered, Submission } from './disk-image.js';
import type { Holding } from './holding.js';
import type { Origin } from './holdings.js';
import { OF_EACH_GROUP } from './invariants/index.js';
import { covers, EVERYTHING, parted, type Scope } from './scope.js';

/** An entry that was committed, by its index. */
export interface Committed {
  readonly term: number;
  readonly crc: number;
}

/** What the invariants of one group may look at, and whom they tell. */
export interface World {
  /** The split that has made it; null: it was there from the beginning. */
  readonly origin: Origin | null;
  /** Every replica that the group has had. */
  readonly holdings: readonly Holding[];
  /** Everything that any replica held to be committed, entry `index` at `index - 1`. */
  readonly committed: readonly Committed[];
  /** This is the next one of them. */
  commit(entry: Head): void;
  /** The keys that the group has when all up to this entry is applied. */
  scopeAt(index: number): Scope;
  fail(invariant: string, what: string): void;
}

/**
 * One invariant. Its methods are called as things happen; none throws, none changes anything. What it keeps, it keeps over
 * restarts: promises outlive processes.
 */
export interface Invariant {
  /** A replica of the group is here that was not. */
  came?(holding: Holding): void;
  /** A split was applied that has made it. */
  born?(holding: Holding, birth: GroupBirth): void;
  /** A disk was opened; null: it held nothing of the group. */
  started?(holding: Holding, recovered: Recovered | null): void;
  submitted?(holding: Holding, submission: Submission): void;
  /** A message leaves. */
  sent?(from: Holding, message: Message): void;
  /** A client sends this frame on a connection of its own. */
  asked?(connection: object, frame: Uint8Array): void;
  /** A node answers on it, whether the answer arrives or not. */
  answered?(connection: object, frame: Uint8Array): void;
  /** At the end of a run with shards: the logs say so of this batch, named by group, session and sequence. */
  applied?(batch: string): void;
  /** Something happened at this node, which is up. */
  stepped?(holding: Holding): void;
  /** The same, now and then, while its storage is well: for what costs more. */
  looked?(holding: Holding): void;
}

type Question = Exclude<keyof Invariant, 'came' | 'born' | 'started'>;
type Asked<Q extends Question> = Invariant & Required<Pick<Invariant, Q>>;

/** Those that have something to say to it: the same few questions are put after every event. */
export function asking<Q extends Question>(invariants: readonly Invariant[], question: Q): readonly Asked<Q>[] {
  return invariants.filter((invariant): invariant is Asked<Q> => invariant[question] !== undefined);
}

/** One group, with all that must always be true of it. */
export class GroupWorld implements World {
  readonly group: number;
  readonly origin: Origin | null;
  readonly holdings: Holding[] = [];
  readonly committed: Committed[];
  readonly #fail: World['fail'];
  /** The keys that it has from each of these entries on. */
  readonly #scopes: { readonly from: number; readonly scope: Scope }[];
  readonly #off = new Map<number, Scope>();
  readonly #all: readonly Invariant[];
  readonly #submitted: readonly Asked<'submitted'>[];
  readonly #sent: readonly Asked<'sent'>[];
  readonly #stepped: readonly Asked<'stepped'>[];
  readonly #looked: readonly Asked<'looked'>[];

  /** @param committed - what led up to it in the group that it was a part of */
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
    this.#submitted = asking(all, 'submitted');
    this.#sent = asking(all, 'sent');
    this.#stepped = asking(all, 'stepped');
    this.#looked = asking(all, 'looked');
  }

  fail(invariant: string, what: string): void {
    this.#fail(invariant, this.group === DEFAULT_GROUP ? what : `of group ${this.group}, ${what}`);
  }

  commit({ index, term, crc, split }: Head): void {
    this.committed.push({ term, crc });
    const parts = split === undefined ? null : parted(this.scopeAt(index), split.key);
    if (split === undefined || parts === null) return;
    this.#scopes.push({ from: index, scope: parts.kept });
    this.#off.set(split.group, parts.off);
  }

  /** The keys that another group has from this one; undefined: there is no such split. */
  partedWith(group: number): Scope | undefined {
    return this.#off.get(group);
  }

  /** The group that has this key from this one, as the last split says; 0: there is none. */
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

  submitted(holding: Holding, submission: Submission): void {
    for (const invariant of this.#submitted) invariant.submitted(holding, submission);
  }

  sent(from: Holding, message: Message): void {
    for (const invariant of this.#sent) invariant.sent(from, message);
  }

  stepped(holding: Holding): void {
    for (const invariant of this.#stepped) invariant.stepped(holding);
  }

  looked(holding: Holding): void {
    for (const invariant of this.#looked) invariant.looked(holding);
  }
}
