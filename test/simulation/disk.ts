// A node's in-memory disk, which outlives its processes, and the faults that can be injected into it.
//
// - Bit rot flips bits in the log. The node must detect that, and repair its log.
// - A rollback replaces the data directory with an older copy. The node can notice that, because its peers remember an
//   incarnation that the copy lacks.
// - A wipe replaces the disk with an empty one.

import { Incarnations } from '../../ts/multiraft/membership/incarnations.js';
import { confStateOf, decodeGroupConf } from '../../ts/proto/group-conf.js';
import { deleteMemoryDisk, type GroupRecovery, type Storage } from '../../ts/storage/index.js';
import {
  copyMemoryDisk,
  corruptMemoryDisk,
  injectStoreFailures,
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
  /** Describes where bits were flipped in acknowledged data. Empty without bit rot, and once log repair has begun. */
  bitRot = '';
  /** Whether the log was corrupted or rolled back, and log repair has not finished. */
  repairing = false;
  /** Whether the data directory was rolled back to an older copy, and the node has not detected it yet. */
  hasUndetectedRollback = false;
  readonly #name: string;
  /** The number of the in-memory disk in use. A wipe or a rollback switches to another one. */
  #currentDisk = 0;
  #diskCount = 1;
  /** The random id that the data directory received when it was created. */
  #directoryId = '';
  /** The ids of the node's incarnations, oldest first. */
  readonly #incarnations: string[] = [];
  /** The incarnations that a rollback erased from the data directory. Peers may still remember them. */
  #lostIncarnations: readonly string[] = [];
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

  /**
   * Called when a process has opened the storage. Works out whether the node has detected injected bit rot or a
   * rollback.
   */
  protected onOpened(storage: Storage, initialVoters: readonly number[]): void {
    const { identity, incarnations } = storage;
    const groups = storage.recoveredGroups();
    // Recovery marks a group as `damaged` if it may have lost acknowledged entries or a vote.
    const isCorrupt = groups.some(({ damaged }) => damaged !== undefined);
    const foundBitRot = isCorrupt && this.bitRot !== '';
    const { bitRot } = this;
    if (foundBitRot) {
      this.bitRot = '';
      this.repairing = true;
    }
    this.#directoryId = identity.directoryId;
    this.#incarnations.push(incarnations.current);
    // The membership record is a JSON text in which the node saves what it knows about incarnations. After a detected
    // rollback, it mentions one of the lost incarnations.
    const membershipRecordText = new TextDecoder().decode(incarnations.membershipRecord());
    const rollbackRecorded =
      this.#lostIncarnations.length === 0 ||
      this.#lostIncarnations.some((incarnation) => membershipRecordText.includes(incarnation));
    this.hasUndetectedRollback = !rollbackRecorded && !isCorrupt;
    this.tracker.onOpened(groups, foundBitRot);
    // If the remaining log names no other voter, the node must refuse to start, so its repair never begins.
    if (foundBitRot && (latestVoters(groups) ?? initialVoters).every((id) => id === identity.nodeId)) {
      this.bitRot = bitRot;
      this.repairing = false;
    }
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

  /** Called when log repair has restored all entries that the node had acknowledged. */
  onRepaired(): void {
    this.repairing = false;
    this.#lostIncarnations = [];
    this.tracker.onRepaired();
  }

  get hasCopy(): boolean {
    return this.#savedCopy !== null;
  }

  /** Saves a copy of the data directory. The node must be down. */
  copyDirectory(): void {
    const disk = this.#diskCount++;
    copyMemoryDisk(this.memoryName, this.#memoryNameOf(disk));
    this.#savedCopy = { disk, replicas: this.tracker.copy(), incarnationCount: this.#incarnations.length };
  }

  /** Returns whether each of `peers` has durably recorded an incarnation of node `id` that the saved copy lacks. */
  protected wouldPeersDetectRollback(id: number, peers: readonly SimulatedDisk[]): boolean {
    const sinceCopy = this.#incarnations.slice(this.#savedCopy?.incarnationCount);
    return (
      this.hasCopy && peers.every((other) => sinceCopy.includes(other.#lastKnownIncarnation(id, this.#directoryId)))
    );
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
    const { disk, replicas, incarnationCount } = this.#savedCopy;
    this.#savedCopy = null;
    this.#lostIncarnations = this.#incarnations.slice(incarnationCount);
    this.#currentDisk = disk;
    // Set before `replace`, which may report a replica as newly created: one that is in the copy but was removed since.
    this.repairing = true;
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
    this.tracker.replace([]);
  }

  /** Frees the memory of the disk and its copies. */
  free(): void {
    for (let disk = 0; disk < this.#diskCount; disk++) deleteMemoryDisk(this.#memoryNameOf(disk));
  }
}

/** Returns the voters of the meta group according to a recovered log, or undefined if it holds no configuration. */
function latestVoters([metaGroup]: readonly GroupRecovery[]): readonly number[] | undefined {
  const conf = metaGroup?.confRecords.at(-1)?.conf ?? metaGroup?.conf;
  return conf === undefined ? undefined : confStateOf(decodeGroupConf(conf)).voters;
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
