// One RaftNode with a simulated disk. The disk completes writes in order when the test requests it, and a crash
// discards the pending ones. As in etcd, the Raft core does no I/O itself, and hands out its work in `Ready` batches.

import assert from 'node:assert/strict';
import {
  type Append,
  type ConfChangeRejection,
  type ConfState,
  type HardState,
  heartbeatOf,
  type InitialState,
  type LogEntry,
  type Members,
  type Message,
  type PersistMarker,
  type RaftConfig,
  type RaftConfiguration,
  RaftNode,
  type ReadIndexResult,
  type ReadRoundMessage,
  type Ready,
  type ReplicaId,
  type SnapshotPosition,
} from '../../../ts/raft/index.js';

/** A log entry with its payload. Lists of these are named `records`. The Raft core's `entries` have no payloads. */
export interface TestEntry extends LogEntry {
  /** The payload. */
  readonly text: string;
}

/** A message as it is sent between replicas: an append also carries its entries' payloads. */
export type WireMessage = (Message | ReadRoundMessage) & { readonly records?: readonly TestEntry[] };

export const isReadRoundMessage = (m: WireMessage): m is ReadRoundMessage =>
  m.type === 'readRound' || m.type === 'readRoundReply';

interface PendingWrite {
  readonly ready: Ready;
  readonly records: readonly TestEntry[];
  /** Messages that are sent once this write is durable. */
  readonly heldMessages: WireMessage[];
  /** If set, this write replaces the log and the state machine with a snapshot instead of appending entries. */
  readonly install: SnapshotPosition | null;
}

/** The state that survives a crash. */
export interface Disk {
  hardState: HardState;
  /** The last compacted entry. Its index is 0 if nothing was compacted. */
  compacted: TestEntry;
  /** The configuration at the index of `compacted`. */
  conf?: ConfState;
  records: TestEntry[]; // The entries after `compacted`.
}

export type ReplicaEvent =
  | { readonly kind: 'ready'; readonly id: ReplicaId; readonly ready: Ready; readonly records: readonly TestEntry[] }
  | { readonly kind: 'read'; readonly id: ReplicaId; readonly result: ReadIndexResult }
  | { readonly kind: 'send'; readonly message: WireMessage };

export const ENTRY_BYTES = 100;

/** The `RaftConfig` of the tests, except for the replica's id. Without jitter, election timeouts are deterministic. */
export const DEFAULT_CONFIG = {
  electionTicks: 10,
  heartbeatTicks: 1,
  electionJitter: () => 0,
  inflightMessagesMax: 16,
  inflightBytesMax: 1_000_000,
  appendBytesMax: 100_000,
  uncommittedBytesMax: 1_000_000,
  catchUpBytesPerTick: 1_000_000,
  catchUpBytesMax: 1_000_000,
  noopEntryBytes: ENTRY_BYTES,
};

/** Returns a disk whose log has one entry for each element of `terms`, starting at index 1. */
export function diskWith(terms: readonly number[], hardState: HardState): Disk {
  const records = terms.map((term, i) => ({ index: i + 1, term, bytes: ENTRY_BYTES, text: '' }));
  return { hardState, compacted: { index: 0, term: 0, bytes: 0, text: '' }, records };
}

export const confWithVoters = (...voters: readonly ReplicaId[]): ConfState => ({ voters, outgoing: [], learners: [] });

/** Returns the state recovered from `disk`, assuming that the state machine has applied only the compacted entries. */
export function initialStateOf(disk: Disk, conf = confWithVoters(1, 2, 3)): InitialState {
  // The first index and the term of each run of entries with the same term.
  const termRuns: [number, number][] = [];
  for (const { index, term } of disk.records) if (termRuns.at(-1)?.[1] !== term) termRuns.push([index, term]);
  return {
    hardState: disk.hardState,
    compactedIndex: disk.compacted.index,
    compactedTerm: disk.compacted.term,
    termRuns,
    confs: [
      [disk.compacted.index, disk.conf ?? conf],
      ...disk.records.flatMap(({ index, conf: recorded }): [number, ConfState][] =>
        recorded ? [[index, recorded]] : [],
      ),
    ],
    sizes: disk.records.map((r) => r.bytes),
    appliedIndex: disk.compacted.index,
  };
}

export function echoOf(request: ReadRoundMessage): ReadRoundMessage {
  return { ...request, type: 'readRoundReply', from: request.to, to: request.from };
}

/** Appends `records` to `log`, first truncating any entries at or after their first index. */
function truncateAndAppend(log: TestEntry[], records: readonly TestEntry[]): void {
  const first = records[0];
  if (first === undefined) return;
  const at = first.index - (log[0]?.index ?? first.index);
  if (at >= 0 && at < log.length) log.length = at;
  assert.equal(first.index, (log.at(-1)?.index ?? first.index - 1) + 1, 'the append would leave a gap in the log');
  log.push(...records);
}

/** One replica: a Raft core, its simulated disk, and a minimal driver for its Readys. */
export class TestReplica {
  readonly config: RaftConfig;
  readonly disk: Disk;
  readonly #onEvent: (event: ReplicaEvent) => void;
  readonly #initialConf: ConfState;
  /** Returns the configuration that a received snapshot contains. */
  readonly #confOfSnapshot: (snapshot: SnapshotPosition) => ConfState;
  raft: RaftNode;
  alive = true;
  /** Whether `announceCommit` is called before each Ready. A node calls it only after a delay. */
  announcesCommit = true;
  /** Writes that are not yet durable, oldest first. */
  pendingWrites: PendingWrite[] = [];
  /**
   * Writes that are durable but not yet reported to the Raft core: the `persist` marker of a Ready, or the position of
   * an installed snapshot.
   */
  pendingNotifications: (PersistMarker | SnapshotPosition)[] = [];
  /** Followers for which the Raft core has requested a snapshot. */
  snapshotRequests = new Set<ReplicaId>();
  /** The in-memory log with payloads, including entries that are not yet durable. */
  records: TestEntry[] = [];
  applied = 0;
  // Payloads that have not yet appeared in a Ready, keyed by "term/index".
  readonly #pendingTexts = new Map<string, string>();

  constructor(
    config: RaftConfig,
    disk: Disk,
    conf: ConfState,
    onEvent: (event: ReplicaEvent) => void,
    confOfSnapshot: (snapshot: SnapshotPosition) => ConfState = () => conf,
  ) {
    this.config = config;
    this.disk = disk;
    this.#initialConf = conf;
    this.#confOfSnapshot = confOfSnapshot;
    this.#onEvent = onEvent;
    this.raft = this.#createRaft();
  }

  get id(): ReplicaId {
    return this.config.id;
  }

  /** Returns the index of the new entry, or 0 if the proposal is rejected. */
  propose(text: string, bytes = ENTRY_BYTES): number {
    const proposed = this.raft.propose(bytes);
    if ('rejected' in proposed) return 0;
    this.#pendingTexts.set(`${this.raft.term}/${proposed.index}`, text);
    return proposed.index;
  }

  /**
   * Starts a membership change. Returns the reason if it is rejected, or null. `processReady` proposes the entry that
   * leaves the joint configuration.
   */
  changeMembers(target: Members): ConfChangeRejection | 'not-leader' | null {
    const confOrRejection = this.raft.planConfChange(target);
    if (typeof confOrRejection === 'string') return confOrRejection;
    this.#proposeConf(confOrRejection);
    return null;
  }

  #proposeConf(conf: RaftConfiguration): void {
    const proposed = this.raft.proposeConf(ENTRY_BYTES, conf);
    if ('index' in proposed) this.#pendingTexts.set(`${this.raft.term}/${proposed.index}`, formatConf(conf));
  }

  step(m: WireMessage): void {
    if (!this.alive) return;
    if (!isReadRoundMessage(m)) this.#stepMessage(m);
    else if (m.type === 'readRound') this.#onReadRound(m);
    else {
      this.raft.onReadRoundReply(m);
      this.#reportReads();
    }
  }

  #stepMessage({ records, ...message }: Exclude<WireMessage, ReadRoundMessage>): void {
    for (const r of records ?? []) this.#pendingTexts.set(`${r.term}/${r.index}`, r.text);
    const entries = records?.map(({ text: _, ...entry }) => entry);
    this.raft.step(entries === undefined ? message : ({ ...message, entries } as Append));
  }

  /** Handles a request as a node does (ts/multiraft/peers/events.ts). The echo waits for no Ready and no write. */
  #onReadRound(request: ReadRoundMessage): void {
    if (!this.raft.mayEcho(request)) this.raft.step(heartbeatOf(request));
    if (this.raft.mayEcho(request)) this.#send(echoOf(request));
  }

  #reportReads(): void {
    for (const result of this.raft.takeReadResults()) this.#onEvent({ kind: 'read', id: this.id, result });
  }

  /** Handles Readys until none is left, and then sends read rounds. Committed entries are applied immediately. */
  processReady(): void {
    if (!this.alive) return;
    for (let handled = 0; ; handled++) {
      if (this.announcesCommit) this.raft.announceCommit();
      if (!this.raft.hasReady()) break;
      assert.ok(handled < 100, `replica ${this.id} still has a Ready after handling 100`);
      this.#handleReady(this.raft.ready());
      // Once a joint configuration is committed, this is the configuration that leaves it.
      const finalConf = this.raft.planLeaveJoint();
      if (finalConf !== null) this.#proposeConf(finalConf);
    }
    this.raft.sendReadRounds((m) => this.#send(m));
    this.#reportReads();
  }

  /**
   * Makes the oldest `count` writes durable and sends the messages that waited for them. The Raft core is not notified
   * until `notifyDurable`.
   */
  completeWrites(count = this.pendingWrites.length): void {
    for (const write of this.pendingWrites.splice(0, count)) {
      if (write.install !== null) this.#installOnDisk(write.install);
      else if (write.ready.hardState !== null) this.disk.hardState = write.ready.hardState;
      truncateAndAppend(this.disk.records, write.records);
      for (const m of write.heldMessages) this.#send(m);
      if (write.install !== null) this.pendingNotifications.push(write.install);
      else if (write.ready.persist !== null) this.pendingNotifications.push(write.ready.persist);
    }
  }

  /** Reports the oldest `count` completed writes to the Raft core. */
  notifyDurable(count = this.pendingNotifications.length): void {
    for (const notification of this.pendingNotifications.splice(0, count)) {
      // Only a `PersistMarker` has an `epoch`.
      if ('epoch' in notification) this.raft.onDurable(notification);
      else this.#onInstalled(notification);
    }
  }

  /**
   * Tells this leader's Raft core that the snapshot file for `index` has been transferred to follower `to`, so that it
   * sends the snapshot message. Returns false if that snapshot is no longer useful.
   */
  offerSnapshot(to: ReplicaId, index = this.applied): boolean {
    this.snapshotRequests.delete(to);
    const offered = this.raft.offerSnapshot(to, { index, term: this.raft.termAt(index) });
    if (!offered) this.raft.onSnapshotFailed(to);
    return offered;
  }

  compact(index: number): void {
    const at = this.disk.records.findIndex((r) => r.index === index);
    this.disk.conf = this.#confAt(index);
    this.disk.compacted = this.disk.records[at] as TestEntry;
    this.disk.records.splice(0, at + 1);
    this.records.splice(0, this.records.findIndex((r) => r.index === index) + 1);
    this.raft.onCompacted(index);
  }

  /**
   * Discards all state that is not durable. With 'keep-hard-state', the oldest pending write is torn: its hard state,
   * which is written first, survives, and its entries do not.
   */
  crash(tornWrite?: 'keep-hard-state'): void {
    const hardState = this.pendingWrites[0]?.ready.hardState;
    if (tornWrite !== undefined && hardState) this.disk.hardState = hardState;
    this.alive = false;
    this.pendingWrites = [];
    this.pendingNotifications = [];
    this.snapshotRequests.clear();
    this.#pendingTexts.clear();
  }

  restart(): void {
    this.alive = true;
    this.raft = this.#createRaft();
  }

  #createRaft(): RaftNode {
    this.records = [...this.disk.records];
    this.applied = this.disk.compacted.index;
    return new RaftNode(this.config, initialStateOf(this.disk, this.#initialConf));
  }

  /** Returns the configuration at `index` according to the durable log. */
  #confAt(index: number): ConfState {
    const recorded = this.disk.records.findLast((r) => r.conf !== undefined && r.index <= index);
    return recorded?.conf ?? this.disk.conf ?? this.#initialConf;
  }

  #handleReady(ready: Ready): void {
    const records = ready.append.map((e) => ({ ...e, text: this.#textOf(e, ready) }));
    truncateAndAppend(this.records, records);
    this.#onEvent({ kind: 'ready', id: this.id, ready, records });
    for (const m of ready.sendNow) this.#send(this.#toWireMessage(m));
    const heldMessages = ready.sendWhenDurable.map((m) => this.#toWireMessage(m));
    for (const id of ready.needSnapshot) this.snapshotRequests.add(id);
    // A Ready that persists nothing holds its messages until the last pending write is durable, if there is one.
    if (ready.persist !== null) this.pendingWrites.push({ ready, records, heldMessages, install: null });
    else if (this.pendingWrites.length > 0) this.pendingWrites.at(-1)?.heldMessages.push(...heldMessages);
    else for (const m of heldMessages) this.#send(m);
    if (ready.applyUpTo > this.applied) {
      this.applied = ready.applyUpTo;
      this.raft.onApplied(ready.applyUpTo);
    }
    if (ready.install !== null)
      this.pendingWrites.push({ ready, records: [], heldMessages: [], install: ready.install });
  }

  /** Fails the pending snapshot install before it changes the disk, as if the file were corrupt. */
  failInstall(): void {
    const at = this.pendingWrites.findIndex((w) => w.install !== null);
    const [write] = this.pendingWrites.splice(at, at < 0 ? 0 : 1);
    assert.ok(write?.install, `replica ${this.id} has no pending snapshot install`);
    for (const m of write.heldMessages) this.#send(m);
    this.raft.onInstallFailed(write.install.index);
  }

  #installOnDisk(snapshot: SnapshotPosition): void {
    const { index, term } = snapshot;
    this.disk.conf = this.#confOfSnapshot(snapshot);
    this.disk.compacted = { index, term, bytes: 0, text: '' };
    this.disk.records = [];
  }

  #onInstalled({ index }: SnapshotPosition): void {
    this.records = [];
    this.applied = index;
    this.raft.onInstalled(index, this.disk.conf ?? this.#initialConf);
  }

  #textOf(entry: LogEntry, ready: Ready): string {
    const text = this.#pendingTexts.get(`${entry.term}/${entry.index}`);
    this.#pendingTexts.delete(`${entry.term}/${entry.index}`);
    return text ?? (ready.noopEntry?.index === entry.index ? 'noop' : '');
  }

  #toWireMessage(m: Message): WireMessage {
    if (m.type !== 'append') return m;
    // An append carries the entries after `m.index`, up to and including `m.last`.
    return { ...m, records: this.records.filter((r) => r.index > m.index && r.index <= m.last) };
  }

  #send(message: WireMessage): void {
    this.#onEvent({ kind: 'send', message });
  }
}

/** Formats a configuration as `members 1,2,4 learners 5`, or as `members 1,2,3 -> 1,2,4` if it is joint. */
export function formatConf({ voters, outgoing, learners }: ConfState): string {
  const from = outgoing.length === 0 ? '' : `${outgoing.join(',')} -> `;
  return `members ${from}${voters.join(',')}${learners.length === 0 ? '' : ` learners ${learners.join(',')}`}`;
}
