// The disk of one replica, which stays while its process comes and goes, and what may become of it.
import { Openings } from '../../ts/host/members/openings.js';
import {
  copyMemory,
  failMemoryStore,
  forgetMemory,
  limitMemory,
  memoryNotes,
  rotMemory,
  type Storage,
} from '../../ts/storage/index.js';
import type { Holdings } from './holdings.js';

/** A copy of a data folder. */
interface FolderCopy {
  readonly disk: number;
  readonly held: ReturnType<Holdings['copy']>;
  /** How many openings of the replica it knows. */
  readonly openings: number;
}

export abstract class Disk {
  /** What it should hold of each group. */
  abstract readonly holdings: Holdings;
  /** It was exchanged for an empty one. */
  emptied = false;
  limited = false;
  /** Where bits of it have changed in what was acknowledged; '' = nowhere. */
  rotten = '';
  /** Its log was damaged, or is an older one, and the others have not given everything back yet. */
  repairing = false;
  /** Its folder is an older copy of itself, and its replica does not know so yet. */
  unaware = false;
  readonly #name: string;
  /** Another number: another disk, empty at first. */
  #current = 0;
  #disks = 1;
  #uid = '';
  /** The numbers of its openings, the last one last. */
  readonly #openings: string[] = [];
  /** Those that its folder does not know, although somebody may remember them. */
  #forgotten: readonly string[] = [];
  #copy: FolderCopy | null = null;

  /** @param name - that no other disk of this process has */
  constructor(name: string) {
    this.#name = name;
  }

  get memory(): string {
    return this.#memoryOf(this.#current);
  }

  #memoryOf(disk: number): string {
    return `${this.#name}-${disk}`;
  }

  /** A process has opened it. */
  protected opened(storage: Storage): void {
    const { identity, openings } = storage;
    const groups = storage.groups();
    const isDamaged = groups.some(({ damaged }) => damaged !== undefined);
    const isRotten = isDamaged && this.rotten !== '';
    if (isRotten) {
      this.rotten = '';
      this.repairing = true;
    }
    this.#uid = identity.uid;
    this.#openings.push(openings.current);
    const notes = new TextDecoder().decode(openings.notes());
    const accounted = this.#forgotten.length === 0 || this.#forgotten.some((opening) => notes.includes(opening));
    this.unaware = !accounted && !isDamaged;
    this.holdings.opened(groups, isRotten);
  }

  /** It takes no more than so many bytes from now on; -1: whatever comes. */
  limit(bytes: number): void {
    this.limited = bytes >= 0;
    limitMemory(this.memory, bytes);
  }

  /** So many writes into its store fail from now on, and so many flushes. */
  failStore(writes: number, flushes: number): void {
    failMemoryStore(this.memory, writes, flushes);
  }

  /** The others have given it everything back: nothing of what it had acknowledged is lost any more. */
  repaired(): void {
    this.repairing = false;
    this.#forgotten = [];
    this.holdings.repaired();
  }

  get hasCopy(): boolean {
    return this.#copy !== null;
  }

  /** Somebody copies its folder while its replica is down. */
  copyFolder(): void {
    const disk = this.#disks++;
    copyMemory(this.memory, this.#memoryOf(disk));
    this.#copy = { disk, held: this.holdings.copy(), openings: this.#openings.length };
  }

  /** Would the replicas of each of these disks miss something in its copy, whatever happens to them now? */
  protected isMissedOn(id: number, others: readonly Disk[]): boolean {
    const since = this.#openings.slice(this.#copy?.openings);
    return this.hasCopy && others.every((other) => since.includes(other.#remembers(id, this.#uid)));
  }

  /** The last opening of that replica that is noted here. */
  #remembers(id: number, uid: string): string {
    const notes = (): Uint8Array => memoryNotes(this.memory);
    const openings = new Openings({ current: '', has: () => true, notes, setNotes: () => undefined }, '');
    return openings.knownOf(id, uid).at(-1) ?? '';
  }

  /** Its copy takes the place of its folder. */
  putBack(): void {
    if (this.#copy === null) throw new Error(`there is no copy of ${this.#name}`);
    const { disk, held, openings } = this.#copy;
    this.#copy = null;
    this.#forgotten = this.#openings.slice(openings);
    this.#current = disk;
    this.repairing = true; // first: what comes back with the copy may have left since
    this.holdings.replace(held);
    this.limit(this.limited ? 1 : -1);
  }

  /** Some bits of its log change while its replica is down. Returns where; '' when there is nothing that was acknowledged. */
  rot(seed: number): string {
    this.rotten = rotMemory(this.memory, seed);
    return this.rotten;
  }

  /** The next start finds an empty one. */
  wipe(): void {
    this.#current = this.#disks++;
    this.#copy = null;
    this.emptied = true;
    this.holdings.replace([]);
  }

  /** Nobody uses it any more. */
  forget(): void {
    for (let disk = 0; disk < this.#disks; disk++) forgetMemory(this.#memoryOf(disk));
  }
}

/** Where `rotMemory` has flipped bits. */
export interface Rot {
  /** The sequence number of the damaged frame. */
  readonly frame: number;
  /** The index of the last entry in that frame; undefined if the frame holds no entries. */
  readonly lastIndex: number | undefined;
}

/**
 * Parses the result of `rotMemory`; undefined if it damaged nothing. Only the numbers after the file name are read: the
 * frame, and for a frame with entries the first index, the last index and the group.
 */
export function parseRot(description: string): Rot | undefined {
  if (description === '') return undefined;
  const numbers = description.split('.log')[1]?.match(/\d+/g)?.map(Number) ?? [];
  if (numbers.length !== 1 && numbers.length !== 4)
    throw new Error(`cannot parse the result of rotMemory: ${description}`);
  return { frame: numbers[0] ?? 0, lastIndex: numbers.at(2) };
}
