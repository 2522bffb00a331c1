import { toLatin1 } from '../../base/bytes.js';
import { CHANGE, ChangeReader, type ChangeRequest } from '../../proto/change-frames.js';
import type { Pending } from '../pending.js';
import { BEHIND_ALL, type Ranged, RangeIndex } from './range-index.js';
import { Stems } from './stems.js';

/** A request that waits for a change. */
export interface Watcher extends Ranged {
  readonly request: ChangeRequest;
  readonly pending: Pending;
  party: Party;
}

/**
 * The watchers that are at the same position in the change log. They advance together, at the cost of a single update.
 */
interface Party {
  position: number;
  readonly members: Set<Watcher>;
}

// SAFETY: a watcher's position advances while it waits.
// Claim:   a watcher never skips a change that matches it.
// Why:     a cohort starts to advance only at a change that begins exactly at its position. From there every change is
//          looked up, and a matching watcher leaves the cohort before that change.
// Assumes: the page is unfiltered, so it contains the changes of every kind and key.
// Tested:  test/kv/watchers.test.ts
/** The waiting watchers of one group, indexed by key range and by position in the change log. */
export class Watchers {
  /** Keyed by position. */
  readonly #parties = new Map<number, Party>();
  readonly #index = new RangeIndex<Watcher>();
  readonly #stems = new Stems();
  #count = 0;

  get isEmpty(): boolean {
    return this.#parties.size === 0;
  }

  get all(): Watcher[] {
    return [...this.#parties.values()].flatMap(({ members }) => [...members]);
  }

  /** The positions at which watchers are waiting. */
  get positions(): Iterable<number> {
    return this.#parties.keys();
  }

  at(position: number): Watcher[] {
    return [...(this.#parties.get(position)?.members ?? [])];
  }

  add(request: ChangeRequest, pending: Pending): void {
    const { position } = request;
    const party = this.#parties.get(position) ?? { position, members: new Set() };
    const [first, end] = [toLatin1(request.first), toLatin1(request.end) || BEHIND_ALL];
    const watcher = { first, end, id: ++this.#count, request, pending, party };
    this.#parties.set(position, party);
    party.members.add(watcher);
    this.#index.add(watcher);
    this.#stems.add(watcher);
  }

  delete(watcher: Watcher): void {
    const { party } = watcher;
    if (!party.members.delete(watcher)) return;
    this.#index.delete(watcher);
    this.#stems.delete(watcher);
    if (party.members.size === 0 && this.#parties.get(party.position) === party) this.#parties.delete(party.position);
  }

  /**
   * Advances all watchers that are positioned within a ChangePage, up to their first matching change or the end of the
   * page.
   *
   * @param onChange - Called for each watcher that matches the change at `position`, after it has been removed. Must
   *   not add watchers.
   */
  walk(body: Buffer, onChange: (watcher: Watcher, position: number) => void): ChangeReader {
    const page = new ChangeReader(body);
    let party: Party = { position: 0, members: new Set() };
    const found: Watcher[] = [];
    while (page.next()) {
      const { kind, position } = page;
      party = this.#meet(party, position);
      if (party.members.size === 0) continue;
      if (kind === CHANGE.split) for (const watcher of party.members) found.push(watcher);
      else if (this.#stems.mayHave(body, page.keyStart, page.valueStart))
        this.#index.find(body.toString('latin1', page.keyStart, page.valueStart), found);
      for (let watcher = found.pop(); watcher !== undefined; watcher = found.pop()) {
        if (watcher.party !== party || !wants(watcher, kind)) continue;
        this.delete(watcher);
        onChange(watcher, position);
      }
    }
    party = this.#meet(party, page.nextPosition);
    party.position = page.nextPosition;
    if (party.members.size > 0) this.#parties.set(party.position, party);
    return page;
  }

  /** Merges the cohort that is waiting at `position`, if there is one, with the advancing cohort. */
  #meet(walking: Party, position: number): Party {
    const met = this.#parties.get(position);
    if (met === undefined) return walking;
    this.#parties.delete(position);
    const [few, many] = met.members.size < walking.members.size ? [met, walking] : [walking, met];
    for (const watcher of few.members) {
      watcher.party = many;
      many.members.add(watcher);
    }
    return many;
  }
}

function wants({ request }: Watcher, kind: number): boolean {
  return kind === CHANGE.split || (request.kinds & (1 << kind)) !== 0;
}
