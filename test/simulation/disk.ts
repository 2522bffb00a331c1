// A node's in-memory disk, which outlives its processes, and the faults that can be injected into it.
import { Incarnations } from '../../ts/host/members/openings.js';
import {
  copyMemoryDisk,
  injectStoreFailures,
  deleteMemoryDisk,
  setMemoryDiskCapacity,
  readMemoryDiskMembership,
  corruptMemoryDisk,
  type Storage,
} from '../../ts/storage/index.js';
import type { Holdings } from './holdings.js';

/** A saved copy of a data directory. */
interface FolderCopy {
  readonly disk: number;
  readonly held: ReturnType<Holdings['copy']>;
  /** How many incarnations the node had when the copy was made. */
  readonly openings: number;
}

export abstract class Disk {
  /** Tracks what the disk should contain for each group. */
  abstract readonly holdings: Holdings;
  /** Whether the disk was replaced with an empty one. */
  emptied = false;
  limited = false;
  /** Describes where bits were flipped in acknowledged data. Empty if there is no undetected bit rot. */
  rotten = '';
  /** Whether the log was corrupted or rolled back, and log repair has not finished. */
  repairing = false;
  /** Whether the data directory was rolled back to an older copy, and the node has not detected it yet. */
  unaware = false;
  readonly #name: string;
  /** The number of the in-memory disk in use. A wipe or a rollback switches to another one. */
  #current = 0;
  #disks = 1;
  #uid = '';
  /** The ids of the node's incarnations, oldest first. */
  readonly #openings: string[] = [];
  /** The incarnations that a rollback erased from the data directory. Peers may still remember them. */
  #forgotten: readonly string[] = [];
  #copy: FolderCopy | null = null;

  /** @param name - A name that is unique within the test process. */
  constructor(name: string) {
    this.#name = name;
  }

  get memory(): string {
    return this.#memoryOf(this.#current);
  }

  #memoryOf(disk: number): string {
    return `${this.#name}-${disk}`;
  }

  /** Called when a process has opened the storage. */
  protected opened(storage: Storage): void {
    const { identity, incarnations } = storage;
    const groups = storage.recoveredGroups();
    const isDamaged = groups.some(({ damaged }) => damaged !== undefined);
    const isRotten = isDamaged && this.rotten !== '';
    if (isRotten) {
      this.rotten = '';
      this.repairing = true;
    }
    this.#uid = identity.uid;
    this.#openings.push(incarnations.current);
    const notes = new TextDecoder().decode(incarnations.membershipRecord());
    const accounted = this.#forgotten.length === 0 || this.#forgotten.some((opening) => notes.includes(opening));
    this.unaware = !accounted && !isDamaged;
    this.holdings.opened(groups, isRotten);
  }

  /** Limits the disk's capacity to `bytes`. -1 removes the limit. */
  limit(bytes: number): void {
    this.limited = bytes >= 0;
    setMemoryDiskCapacity(this.memory, bytes);
  }

  /** Makes the given numbers of upcoming store writes and flushes fail. */
  failStore(writes: number, flushes: number): void {
    injectStoreFailures(this.memory, writes, flushes);
  }

  /** Called when log repair has restored all entries that the node had acknowledged. */
  repaired(): void {
    this.repairing = false;
    this.#forgotten = [];
    this.holdings.repaired();
  }

  get hasCopy(): boolean {
    return this.#copy !== null;
  }

  /** Saves a copy of the data directory. The node must be down. */
  copyFolder(): void {
    const disk = this.#disks++;
    copyMemoryDisk(this.memory, this.#memoryOf(disk));
    this.#copy = { disk, held: this.holdings.copy(), openings: this.#openings.length };
  }

  /** Returns whether each of `others` has durably recorded an incarnation of node `id` that the saved copy lacks. */
  protected isMissedOn(id: number, others: readonly Disk[]): boolean {
    const since = this.#openings.slice(this.#copy?.openings);
    return this.hasCopy && others.every((other) => since.includes(other.#remembers(id, this.#uid)));
  }

  /** Returns the latest incarnation of node `id` that this disk has recorded, or '' if there is none. */
  #remembers(id: number, uid: string): string {
    const membershipRecord = (): Uint8Array => readMemoryDiskMembership(this.memory);
    const openings = new Incarnations({ current: '', has: () => true, membershipRecord, setMembershipRecord: () => undefined }, '');
    return openings.incarnationsOf(id, uid).at(-1) ?? '';
  }

  /** Replaces the data directory with its saved copy. */
  putBack(): void {
    if (this.#copy === null) throw new Error(`cannot roll back ${this.#name}: no copy was saved`);
    const { disk, held, openings } = this.#copy;
    this.#copy = null;
    this.#forgotten = this.#openings.slice(openings);
    this.#current = disk;
    this.repairing = true; // Set first, because the copy may bring back replicas that were removed after it was made.
    this.holdings.replace(held);
    this.limit(this.limited ? 1 : -1);
  }

  /**
   * Flips bits in the log while the node is down. Returns their location, or '' if the log has no acknowledged data.
   */
  rot(seed: number): string {
    this.rotten = corruptMemoryDisk(this.memory, seed);
    return this.rotten;
  }

  /** Replaces the disk with an empty one. */
  wipe(): void {
    this.#current = this.#disks++;
    this.#copy = null;
    this.emptied = true;
    this.holdings.replace([]);
  }

  /** Frees the memory of the disk and its copies. */
  forget(): void {
    for (let disk = 0; disk < this.#disks; disk++) deleteMemoryDisk(this.#memoryOf(disk));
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
