// Checks the invariants of one Raft group, which are defined in the directory invariants/. A cluster starts with one
// group, the meta group. Every other group is a child: a split entry in its parent's log created the child and gave it
// part of the parent's key range.
import type { Replica } from '../../ts/multiraft/replica.js';
import { META_GROUP } from '../../ts/proto/frame.js';
import type { Message } from '../../ts/raft/messages.js';
import type { SplitChild } from '../../ts/storage/index.js';
import type { EntryHeader, RecoveredLog, WalSubmission } from './disk-image.js';
import { GROUP_INVARIANTS } from './invariants/index.js';
import type { LogLossReport, SimulatedNode } from './node.js';
import type { SplitOrigin } from './replica-tracker.js';
import { ALL_KEYS, containsKey, type ShardRange, splitRange } from './shard-range.js';
import type { TrackedReplica } from './tracked-replica.js';

/** Identifies the committed entry at some index. */
export interface CommittedEntry {
  readonly term: number;
  readonly crc: number;
}

/** The state of a group that its invariants can read, and the function with which they report violations. */
export interface GroupContext {
  /** The split that created the group. Null for the meta group. */
  readonly origin: SplitOrigin | null;
  /** Every replica that the group has ever had. */
  readonly replicas: readonly TrackedReplica[];
  /** All entries that any replica has committed. The entry with log index i is at position i - 1. */
  readonly committed: readonly CommittedEntry[];
  /** Whether a replica may have diverged, or one of an ancestor's before the split, whose verdict a child inherits. */
  readonly mayBeDisputed: boolean;
  /** Appends an entry to `committed`. */
  commit(entry: EntryHeader): void;
  /** Returns the group's key range after entry `index` is applied. */
  rangeAt(index: number): ShardRange;
  fail(invariant: string, message: string): void;
}

/**
 * An invariant, as a set of optional hooks. A hook does not throw and does not affect the run. An invariant keeps its
 * state across node restarts, because a replica's votes and acknowledgements still bind it after a restart.
 */
export interface Invariant {
  /** Called when a replica first appears on a node. */
  onReplicaCreated?(replica: TrackedReplica): void;
  /** Called when a node has applied the split that creates this replica. */
  onSplit?(replica: TrackedReplica, child: SplitChild): void;
  /** Called when a node has opened its disk. `recovered` is null if the disk has no state for the group. */
  onRecovered?(replica: TrackedReplica, recovered: RecoveredLog | null): void;
  /** Called when a replica submits entries or its hard state to the write-ahead log. */
  onSubmit?(replica: TrackedReplica, submission: WalSubmission): void;
  /** Called when a replica sends a Raft message. */
  onSend?(from: TrackedReplica, message: Message): void;
  /** Called when a node's start has succeeded. */
  onStarted?(node: SimulatedNode): void;
  /** Called when a node concludes that it has lost a part of its log. */
  onLogLost?(node: SimulatedNode, report: LogLossReport): void;
  /** Called when a client sends a frame. */
  onRequest?(connection: object, frame: Uint8Array): void;
  /** Called when a node sends a frame to a client, whether or not it arrives. */
  onResponse?(connection: object, frame: Uint8Array): void;
  /**
   * Called only in runs with several shards, at the end, once for each applied command. `batch` is the id of the client
   * batch that contained the command, as `group/session/sequence number`.
   */
  onBatchApplied?(batch: string): void;
  /** Called after every simulator event (a timer or an I/O callback) on the replica's node, while the node is up. */
  afterEvent?(replica: TrackedReplica): void;
  /**
   * Called periodically while the node's storage is healthy, for checks that are too expensive to run after every
   * event.
   */
  deepCheck?(replica: TrackedReplica): void;
}

type HookName = keyof Invariant;
type WithHook<Hook extends HookName> = Invariant & Required<Pick<Invariant, Hook>>;

/**
 * Returns the invariants that implement `hook`. Callers keep the result, because some hooks run too often to filter
 * each time.
 */
export function withHook<Hook extends HookName>(
  invariants: readonly Invariant[],
  hook: Hook,
): readonly WithHook<Hook>[] {
  return invariants.filter((invariant): invariant is WithHook<Hook> => invariant[hook] !== undefined);
}

/** Runs the invariants of one group, and tracks its committed log and key range. */
export class GroupChecker implements GroupContext {
  readonly group: number;
  readonly origin: SplitOrigin | null;
  readonly replicas: TrackedReplica[] = [];
  readonly committed: CommittedEntry[];
  /** Set on a child if its parent `mayBeDisputed` at the split. */
  mayInheritDispute = false;
  readonly #fail: GroupContext['fail'];
  /** The group's key ranges over time, each with the log index at which it takes effect. */
  readonly #ranges: { readonly from: number; readonly range: ShardRange }[];
  readonly #childRanges = new Map<number, ShardRange>();
  readonly #invariants: readonly Invariant[];
  readonly #submitHooks: readonly WithHook<'onSubmit'>[];
  readonly #sendHooks: readonly WithHook<'onSend'>[];
  readonly #afterEventHooks: readonly WithHook<'afterEvent'>[];
  readonly #deepCheckHooks: readonly WithHook<'deepCheck'>[];

  /** For a group that a split created, `committed` is the parent's log up to the split. */
  constructor(
    group: number,
    { origin, range, committed }: Pick<GroupChecker, 'origin' | 'committed'> & { readonly range: ShardRange },
    fail: GroupContext['fail'],
  ) {
    this.group = group;
    this.origin = origin;
    this.committed = committed;
    this.#ranges = [{ from: 0, range }];
    this.#fail = fail;
    const invariants = GROUP_INVARIANTS.map((createInvariant) => createInvariant(this));
    this.#invariants = invariants;
    this.#submitHooks = withHook(invariants, 'onSubmit');
    this.#sendHooks = withHook(invariants, 'onSend');
    this.#afterEventHooks = withHook(invariants, 'afterEvent');
    this.#deepCheckHooks = withHook(invariants, 'deepCheck');
  }

  get mayBeDisputed(): boolean {
    return this.mayInheritDispute || this.replicas.some(({ mayHaveDiverged }) => mayHaveDiverged);
  }

  get runningReplicas(): Replica[] {
    return this.replicas.flatMap(({ node, runningReplica }) => (node.running && runningReplica) || []);
  }

  /** The running leader with the highest term. */
  get leader(): TrackedReplica | undefined {
    const leaders = this.replicas.filter(({ node, raft }) => node.running && raft?.role === 'leader');
    return leaders.sort((a, b) => (b.raft?.term ?? 0) - (a.raft?.term ?? 0))[0];
  }

  fail(invariant: string, message: string): void {
    this.#fail(invariant, this.group === META_GROUP ? message : `in group ${this.group}, ${message}`);
  }

  commit({ index, term, crc, split }: EntryHeader): void {
    this.committed.push({ term, crc });
    // Null if the entry is not a split, or if the split key lies outside the group's range.
    const ranges = split === undefined ? null : splitRange(this.rangeAt(index), split.key);
    if (split === undefined || ranges === null) return;
    this.#ranges.push({ from: index, range: ranges.parent });
    this.#childRanges.set(split.group, ranges.child);
  }

  /** Returns the range that a split gave to the child `group`, or undefined if there was no such split. */
  rangeOfChild(group: number): ShardRange | undefined {
    return this.#childRanges.get(group);
  }

  /** Returns the child group to which a split moved `key` (in hex), or 0 if there is none. */
  childWithKey(key: string): number {
    return [...this.#childRanges].find(([, range]) => containsKey(range, key))?.[0] ?? 0;
  }

  readonly rangeAt = (index: number): ShardRange =>
    this.#ranges.findLast(({ from }) => from <= index)?.range ?? ALL_KEYS;

  onReplicaCreated(replica: TrackedReplica): void {
    for (const invariant of this.#invariants) invariant.onReplicaCreated?.(replica);
    this.replicas.push(replica);
  }

  onRecovered(replica: TrackedReplica, recovered: RecoveredLog | null): void {
    for (const invariant of this.#invariants) invariant.onRecovered?.(replica, recovered);
  }

  onSubmit(replica: TrackedReplica, submission: WalSubmission): void {
    for (const invariant of this.#submitHooks) invariant.onSubmit(replica, submission);
  }

  onSend(from: TrackedReplica, message: Message): void {
    for (const invariant of this.#sendHooks) invariant.onSend(from, message);
  }

  afterEvent(replica: TrackedReplica): void {
    for (const invariant of this.#afterEventHooks) invariant.afterEvent(replica);
  }

  deepCheck(replica: TrackedReplica): void {
    for (const invariant of this.#deepCheckHooks) invariant.deepCheck(replica);
  }
}
