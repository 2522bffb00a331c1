// One RaftNode with a simulated disk. The disk completes writes in order when the test requests it, and a crash
// discards the pending ones.

import assert from 'node:assert/strict';
import {
  type Append,
  type ConfChangeRejection,
  type Configuration,
  type ConfState,
  type Entry,
  type HardState,
  type InitialState,
  type Members,
  type Message,
  type PersistMarker,
  type RaftConfig,
  RaftNode,
  type Ready,
  type ReplicaId,
  type SnapshotPosition,
} from '../../ts/raft/index.js';

/** A log entry with its payload. The Raft core sees only the entry's metadata. */
export interface Record extends Entry {
  readonly text: string;
}

/** A message as it is sent between replicas: an append also carries its entries' payloads. */
export type WireMessage = Message & { readonly records?: readonly Record[] };

interface Write {
  readonly ready: Ready;
  readonly records: readonly Record[];
  readonly sends: WireMessage[];
  /** If set, this write replaces the log and the state machine with a snapshot instead of appending entries. */
  readonly install: SnapshotPosition | null;
}

/** The state that survives a crash. */
export interface Disk {
  hardState: HardState;
  compacted: Record;
  /** The configuration at the index of `compacted`. */
  conf?: ConfState;
  records: Record[]; // The entries after `compacted`.
}

export type Event =
  | { readonly kind: 'ready'; readonly id: ReplicaId; readonly ready: Ready; readonly records: readonly Record[] }
  | { readonly kind: 'send'; readonly message: WireMessage };

export const ENTRY_BYTES = 100;

export const CONFIG_DEFAULT = {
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

export const group = (...voters: readonly ReplicaId[]): ConfState => ({ voters, outgoing: [], learners: [] });

/** Returns the state recovered from `disk`, assuming that the state machine has applied only the compacted entries. */
export function initialOf(disk: Disk, conf = group(1, 2, 3)): InitialState {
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

/** Appends `records` to `log`, first truncating any entries at or after their first index. */
function overwrite(log: Record[], records: readonly Record[]): void {
  const first = records[0];
  if (first === undefined) return;
  const at = log.findIndex((r) => r.index === first.index);
  if (at >= 0) log.length = at;
  assert.equal(first.index, (log.at(-1)?.index ?? first.index - 1) + 1, 'the append would leave a gap in the log');
  log.push(...records);
}

/** One replica: a Raft core, its simulated disk, and a minimal driver for its Readys. */
export class Member {
  readonly config: RaftConfig;
  readonly disk: Disk;
  readonly #onEvent: (event: Event) => void;
  readonly #conf: ConfState;
  readonly #confOf: (point: SnapshotPosition) => ConfState;
  node: RaftNode;
  alive = true;
  /** Writes that are not yet durable, oldest first. */
  writes: Write[] = [];
  /** Writes that are durable but not yet reported to the Raft core. */
  reports: (PersistMarker | SnapshotPosition)[] = [];
  /** Followers for which the Raft core has requested a snapshot. */
  needs = new Set<ReplicaId>();
  /** The in-memory log with payloads, including entries that are not yet durable. */
  records: Record[] = [];
  applied = 0;
  readonly #texts = new Map<string, string>(); // Payloads that have not yet appeared in a Ready, keyed by "term/index".

  constructor(
    config: RaftConfig,
    disk: Disk,
    conf: ConfState,
    onEvent: (event: Event) => void,
    confOf: (point: SnapshotPosition) => ConfState = () => conf,
  ) {
    this.config = config;
    this.disk = disk;
    this.#conf = conf;
    this.#confOf = confOf;
    this.#onEvent = onEvent;
    this.node = this.#open();
  }

  get id(): ReplicaId {
    return this.config.id;
  }

  propose(text: string, bytes = ENTRY_BYTES): number {
    const proposed = this.node.propose(bytes);
    if ('rejected' in proposed) return 0;
    this.#texts.set(`${this.node.term}/${proposed.index}`, text);
    return proposed.index;
  }

  /**
   * Starts a membership change. Returns the reason if it is rejected, or null. `processReady` proposes the entry that
   * leaves the joint configuration.
   */
  change(wanted: Members): ConfChangeRejection | 'not-leader' | null {
    const first = this.node.beginConfChange(wanted);
    if (typeof first === 'string') return first;
    this.#proposeConf(first);
    return null;
  }

  #proposeConf(conf: Configuration): void {
    const proposed = this.node.proposeConf(ENTRY_BYTES, conf);
    if ('index' in proposed) this.#texts.set(`${this.node.term}/${proposed.index}`, confText(conf));
  }

  step(m: WireMessage): void {
    if (!this.alive) return;
    const { records, ...message } = m;
    for (const r of records ?? []) this.#texts.set(`${r.term}/${r.index}`, r.text);
    const entries = records?.map(({ text: _, ...entry }) => entry);
    this.node.step(entries === undefined ? message : ({ ...message, entries } as Append));
  }

  /** Handles Readys until none is left. Committed entries are applied immediately. */
  process(): void {
    for (let turns = 0; this.alive && this.node.hasReady(); turns++) {
      assert.ok(turns < 100, `replica ${this.id} still has a Ready after 100 turns`);
      this.#take(this.node.ready());
      const last = this.node.endConfChange();
      if (last !== null) this.#proposeConf(last);
    }
  }

  /**
   * Makes the oldest `count` writes durable and sends the messages that waited for them. The Raft core is not notified
   * until `notifyDurable`.
   */
  complete(count = this.writes.length): void {
    for (const write of this.writes.splice(0, count)) {
      if (write.install !== null) this.#replace(write.install);
      else if (write.ready.hardState !== null) this.disk.hardState = write.ready.hardState;
      overwrite(this.disk.records, write.records);
      for (const m of write.sends) this.#send(m);
      if (write.install !== null) this.reports.push(write.install);
      else if (write.ready.persist !== null) this.reports.push(write.ready.persist);
    }
  }

  /** Reports the oldest `count` completed writes to the Raft core. */
  report(count = this.reports.length): void {
    for (const done of this.reports.splice(0, count)) {
      if ('epoch' in done) this.node.onDurable(done);
      else this.#installed(done);
    }
  }

  /**
   * Reports to the Raft core that follower `to` has received a snapshot at `index`. Returns false if that snapshot is
   * no longer useful.
   */
  offer(to: ReplicaId, index = this.applied): boolean {
    this.needs.delete(to);
    const offered = this.node.offerSnapshot(to, { index, term: this.node.termAt(index) });
    if (!offered) this.node.onSnapshotFailed(to);
    return offered;
  }

  compact(index: number): void {
    const at = this.disk.records.findIndex((r) => r.index === index);
    this.disk.conf = this.#confAt(index);
    this.disk.compacted = this.disk.records[at] as Record;
    this.disk.records.splice(0, at + 1);
    this.records.splice(0, this.records.findIndex((r) => r.index === index) + 1);
    this.node.onCompacted(index);
  }

  /**
   * Discards all state that is not durable. With `interrupted`, the hard state of the oldest pending write survives: it
   * is written first, and a write can be torn at any point.
   */
  crash(interrupted?: 'keep-hard-state'): void {
    const hardState = this.writes[0]?.ready.hardState;
    if (interrupted !== undefined && hardState) this.disk.hardState = hardState;
    this.alive = false;
    this.writes = [];
    this.reports = [];
    this.needs.clear();
    this.#texts.clear();
  }

  restart(): void {
    this.alive = true;
    this.node = this.#open();
  }

  #open(): RaftNode {
    this.records = [...this.disk.records];
    this.applied = this.disk.compacted.index;
    return new RaftNode(this.config, initialOf(this.disk, this.#conf));
  }

  /** Returns the configuration at `index` according to the durable log. */
  #confAt(index: number): ConfState {
    const recorded = this.disk.records.findLast((r) => r.conf !== undefined && r.index <= index);
    return recorded?.conf ?? this.disk.conf ?? this.#conf;
  }

  #take(ready: Ready): void {
    const records = ready.append.map((e) => ({ ...e, text: this.#textOf(e, ready) }));
    overwrite(this.records, records);
    this.#onEvent({ kind: 'ready', id: this.id, ready, records });
    for (const m of ready.sendNow) this.#send(this.#onWire(m));
    const sends = ready.sendWhenDurable.map((m) => this.#onWire(m));
    for (const id of ready.needSnapshot) this.needs.add(id);
    if (ready.persist !== null) this.writes.push({ ready, records, sends, install: null });
    else if (this.writes.length > 0) this.writes.at(-1)?.sends.push(...sends);
    else for (const m of sends) this.#send(m);
    if (ready.applyUpTo > this.applied) {
      this.applied = ready.applyUpTo;
      this.node.onApplied(ready.applyUpTo);
    }
    if (ready.install !== null) this.writes.push({ ready, records: [], sends: [], install: ready.install });
  }

  /** Fails the pending snapshot install before it changes the disk, as if the file were corrupt. */
  failInstall(): void {
    const at = this.writes.findIndex((w) => w.install !== null);
    const [write] = this.writes.splice(at, at < 0 ? 0 : 1);
    assert.ok(write?.install, `replica ${this.id} has no pending snapshot install`);
    for (const m of write.sends) this.#send(m);
    this.node.onInstallFailed(write.install.index);
  }

  #replace(point: SnapshotPosition): void {
    const { index, term } = point;
    this.disk.conf = this.#confOf(point);
    this.disk.compacted = { index, term, bytes: 0, text: '' };
    this.disk.records = [];
  }

  #installed({ index }: SnapshotPosition): void {
    this.records = [];
    this.applied = index;
    this.node.onInstalled(index, this.disk.conf ?? this.#conf);
  }

  #textOf(e: Entry, ready: Ready): string {
    const text = this.#texts.get(`${e.term}/${e.index}`);
    this.#texts.delete(`${e.term}/${e.index}`);
    return text ?? (ready.noopEntry?.index === e.index ? 'noop' : '');
  }

  #onWire(m: Message): WireMessage {
    if (m.type !== 'append') return m;
    return { ...m, records: this.records.filter((r) => r.index > m.index && r.index <= m.last) };
  }

  #send(message: WireMessage): void {
    this.#onEvent({ kind: 'send', message });
  }
}

/** Formats a configuration as `members 1,2,4 learners 5`, or as `members 1,2,3 -> 1,2,4` if it is joint. */
export function confText({ voters, outgoing, learners }: ConfState): string {
  const from = outgoing.length === 0 ? '' : `${outgoing.join(',')} -> `;
  return `members ${from}${voters.join(',')}${learners.length === 0 ? '' : ` learners ${learners.join(',')}`}`;
}
