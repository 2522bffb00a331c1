// A node's in-memory disk, which outlives its processes, and the faults that can be injected into it.
//
// - Bit rot flips bits in the log. The node must detect that, and refuse to start.
// - A rollback replaces the data directory with an older copy. The node can notice that, because its peers remember an
//   incarnation or an entry that the copy lacks. It must then stop, and refuse all later starts.
// - A wipe replaces the disk with an empty one.

import assert from 'node:assert/strict';
import { Incarnations } from '../../ts/multiraft/membership/incarnations.js';
import type { DurablePosition } from '../../ts/proto/peer-hello.js';
import { deleteMemoryDisk, type Storage } from '../../ts/storage/index.js';
import {
  copyMemoryDisk,
  corruptMemoryDisk,
  crashMemoryDisk,
  injectStoreFailures,
  readMemoryDiskChecksums,
  readMemoryDiskMembership,
  setMemoryDiskCapacity,
} from '../support/memory-disks.js';
import type { ReplicaTracker } from './replica-tracker.js';
import type { DiskSpace } from './storage-observer.js';

/** A saved copy of a data directory. */
interface DirectoryCopy {
  readonly disk: number;
  readonly replicas: ReturnType<ReplicaTracker['copy']>;
  /** How many incarnations the node had when the copy was made. */
  readonly incarnationCount: number;
  readonly bitRot: string;
  /** The last entry of each replica that runs in the copy. Empty unless the copy is one of a running node. */
  readonly logEnds: readonly DurablePosition[];
}

export abstract class SimulatedDisk {
  /** Tracks what the disk should contain for each group. */
  abstract readonly tracker: ReplicaTracker;
  /** Whether the disk was replaced with an empty one. */
  wiped = false;
  isCapacityLimited = false;
  /** What the storage reports while the disk is nearly full. */
  diskSpace: DiskSpace | undefined;
  /** True once the node has chosen to discard its store after its disk was nearly full. */
  hasDiscardedForSpace = false;
  /** Describes where bits were flipped in acknowledged data. Empty without bit rot. */
  bitRot = '';
  /** Whether the data directory was replaced with an older copy. */
  wasRolledBack = false;
  /** Whether that copy lacks an incarnation of the node, by which its peers can tell. */
  hasLostIncarnation = false;
  /** Whether that copy lacks an entry of which all peers remember that the node had it. */
  hasLostDurablePosition = false;
  readonly #name: string;
  /** The number of the in-memory disk in use. A wipe or a rollback switches to another one. */
  #currentDisk = 0;
  #diskCount = 1;
  /** The random id that the data directory received when it was created. */
  #directoryId = '';
  /** The ids of the node's incarnations, oldest first. */
  readonly #incarnations: string[] = [];
  #savedCopy: DirectoryCopy | null = null;

  /** @param name - A name that is unique within the test process. */
  constructor(name: string) {
    this.#name = name;
  }

  /** The name by which the storage engine finds the in-memory disk in use. */
  get memoryName(): string {
    return this.#memoryNameOf(this.#currentDisk);
  }

  #memoryNameOf(disk: number): string {
    return `${this.#name}-${disk}`;
  }

  /** Whether the log was corrupted or rolled back. That is permanent, so the node must be replaced. */
  get hasLostLog(): boolean {
    return this.bitRot !== '' || this.wasRolledBack;
  }

  /** Called when a process has opened the storage. */
  protected onOpened(storage: Storage): void {
    this.#directoryId = storage.identity.directoryId;
    this.#incarnations.push(storage.incarnations.current);
    this.tracker.onOpened(storage.recoveredGroups());
  }

  /** Returns a function that lists the files which have been written, created or deleted since this call. */
  protected watchFiles(): () => string[] {
    const before = readMemoryDiskChecksums(this.memoryName);
    return () => {
      const after = readMemoryDiskChecksums(this.memoryName);
      return Object.keys({ ...before, ...after }).filter((path) => before[path] !== after[path]);
    };
  }

  /** Simulates a power failure while the node is down. `seed` selects the unsynced writes that survive. */
  cutPower(seed: number): void {
    crashMemoryDisk(this.memoryName, seed);
  }

  /** Limits the disk's capacity to `bytes`. -1 removes the limit. */
  limitCapacity(bytes: number): void {
    this.isCapacityLimited = bytes >= 0;
    setMemoryDiskCapacity(this.memoryName, this.isCapacityLimited ? bytes : undefined);
  }

  /** Makes the next `writes` writes and the next `flushes` flushes of RocksDB fail. */
  failStore(writes: number, flushes: number): void {
    injectStoreFailures(this.memoryName, writes, flushes);
  }

  get hasCopy(): boolean {
    return this.#savedCopy !== null;
  }

  /** Saves a copy of the data directory. The node must be down. */
  copyDirectory(): void {
    const disk = this.#diskCount++;
    copyMemoryDisk(this.memoryName, this.#memoryNameOf(disk));
    const { tracker, bitRot } = this;
    this.#savedCopy = {
      disk,
      replicas: tracker.copy(),
      incarnationCount: this.#incarnations.length,
      bitRot,
      logEnds: [],
    };
  }

  /**
   * Repeats the node's latest start on the saved copy, which then knows the current incarnation.
   *
   * @param open - Opens the named disk with the random ids of that start.
   */
  protected async repeatStartOnCopy(open: (memoryName: string) => Promise<Storage>): Promise<void> {
    const copy = this.#savedCopy;
    if (copy === null) return;
    const memoryName = this.#memoryNameOf(copy.disk);
    setMemoryDiskCapacity(memoryName, undefined);
    const storage = await open(memoryName);
    assert.equal(storage.incarnations.current, this.#incarnations.at(-1));
    await storage.close();
    this.#savedCopy = { ...copy, incarnationCount: this.#incarnations.length };
  }

  protected setLogEndsOfCopy(logEnds: readonly DurablePosition[]): void {
    this.#savedCopy &&= { ...this.#savedCopy, logEnds };
  }

  /** Returns a test of whether a peer's disk, or the position that it remembers, reveals the saved copy of node `id`. */
  protected evidenceTest(id: number): (peer: SimulatedDisk, position: DurablePosition | undefined) => boolean {
    const sinceCopy = this.#incarnations.slice(this.#savedCopy?.incarnationCount);
    const logEnds = this.#savedCopy?.logEnds ?? [];
    const isLost = ({ group, replica, index }: DurablePosition): boolean =>
      logEnds.some((end) => end.group === group && end.replica === replica && end.index < index);
    return (peer, position) =>
      sinceCopy.includes(peer.#lastKnownIncarnation(id, this.#directoryId)) ||
      (position !== undefined && isLost(position));
  }

  /** Returns whether each of `peers` has durably recorded an incarnation of node `id` that the saved copy lacks. */
  protected wouldPeersDetectRollback(id: number, peers: readonly SimulatedDisk[]): boolean {
    const reveals = this.evidenceTest(id);
    return this.hasCopy && peers.every((peer) => reveals(peer, /* position */ undefined));
  }

  /** Returns the latest incarnation of node `id` that this disk has recorded, or '' if there is none. */
  #lastKnownIncarnation(id: number, directoryId: string): string {
    const membershipRecord = (): Uint8Array => readMemoryDiskMembership(this.memoryName);
    // Parses the membership record with the real code, on a read-only stub of the storage.
    const incarnations = new Incarnations({
      current: '',
      has: () => true,
      membershipRecord,
      setMembershipRecord: () => undefined,
    });
    return incarnations.incarnationOf(id, directoryId) ?? '';
  }

  /** Replaces the data directory with its saved copy. A full disk stays full. */
  rollBack(): void {
    if (this.#savedCopy === null) throw new Error(`cannot roll back ${this.#name}: no copy was saved`);
    const { disk, replicas, incarnationCount, bitRot } = this.#savedCopy;
    this.#savedCopy = null;
    this.hasLostIncarnation = this.#incarnations.length > incarnationCount;
    this.bitRot = bitRot;
    this.#currentDisk = disk;
    // Set before `replace`, which may report a replica as newly created: one that is in the copy but was removed since.
    this.wasRolledBack = true;
    this.tracker.replace(replicas);
    this.limitCapacity(this.isCapacityLimited ? /* full */ 1 : /* unlimited */ -1);
  }

  /**
   * Flips bits in the log while the node is down. Returns their location, or '' if the log has no acknowledged data.
   */
  injectBitRot(seed: number): string {
    this.bitRot = corruptMemoryDisk(this.memoryName, seed) ?? '';
    return this.bitRot;
  }

  /** Replaces the disk with an empty one. */
  wipe(): void {
    this.#currentDisk = this.#diskCount++;
    this.#savedCopy = null;
    this.wiped = true;
    this.bitRot = '';
    this.wasRolledBack = false;
    this.tracker.replace([]);
  }

  /** Frees the memory of the disk and its copies. */
  free(): void {
    for (let disk = 0; disk < this.#diskCount; disk++) deleteMemoryDisk(this.#memoryNameOf(disk));
  }
}

/** Where `corruptMemoryDisk` has flipped bits. */
export interface BitRotLocation {
  /** The sequence number of the damaged WAL frame. */
  readonly frame: number;
  /** The index of the last entry in that frame; undefined if the frame holds no entries. */
  readonly lastIndex: number | undefined;
}

/**
 * Parses the description that `corruptMemoryDisk` returns. Returns undefined if nothing was damaged.
 *
 * Only the numbers after the file name are read. The first is the frame. If the frame has entries, their first index,
 * last index and group follow.
 */
export function parseBitRot(description: string): BitRotLocation | undefined {
  if (description === '') return undefined;
  const numbers = description.split('.log')[1]?.match(/\d+/g)?.map(Number) ?? [];
  if (numbers.length !== 1 && numbers.length !== 4)
    throw new Error(`cannot parse the result of corruptMemoryDisk: ${description}`);
  return { frame: numbers[0] ?? 0, lastIndex: numbers.at(2) };
}
