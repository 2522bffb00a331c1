// docs/internals/consistency-checks.md describes the protocol of consistency checks.
//
// - checker.ts: decides when this node checks the groups that it leads
// - procedure.ts: the leader's steps of a check, and of rebuilding a replica
// - verdict.ts: what the members' digests prove
// - local-tasks.ts: a member's digests, and their throttle

import type { Clock } from '../../base/clock.js';
import { EraftError } from '../../base/errors.js';
import type { Logger } from '../../base/logger.js';
import type { ShardMapCache } from '../../placement/shard-map-cache.js';
import {
  type ConsistencyReply,
  type ConsistencyRequest,
  NO_VERDICT,
  type ShardCheck,
} from '../../proto/consistency.js';
import type { ReplicaTaskReport, ReplicaTaskRequest } from '../../proto/control-messages.js';
import { META_GROUP } from '../../proto/frame.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { ConsistencyStatus } from '../../proto/status.js';
import type { SnapshotStore } from '../../storage/index.js';
import type { Network } from '../../transport/network.js';
import type { ControlMessageSender } from '../peers/control-messages.js';
import type { Replica } from '../replica.js';
import type { RequestTags } from '../request-tags.js';
import type { Scheduler } from '../scheduler.js';
import { LocalTasks } from './local-tasks.js';
import { Procedure, type ProcedureOptions, rebuildChange, rebuildError, type Steps } from './procedure.js';
import { checkAgeMs } from './verdict.js';

/** A check is due after this part of `checkIntervalMs`. The remainder is the time that it has to complete. */
const DUE_FRACTION = 0.75;
/** No delay before a background check exceeds this part of `checkIntervalMs`. */
const DELAY_FRACTION_MAX = 1 / 8;
/** The delays before the first background check after startup, and before an incomplete check is repeated. */
const STARTUP_DELAY_MS = 600_000;
const RETRY_DELAY_MS = 3_600_000;
/** The delay between the attempts of a rebuild doubles from this to `RETRY_DELAY_MS`, because each reads all data. */
const REBUILD_DELAY_MS = 5_000;
/** A node starts at most one background check in this time, because each one ends with a log entry. */
const START_INTERVAL_MS = 1_000;
/** How often a node looks for stored rebuilds that are not running. */
const RESUME_INTERVAL_MS = 1_000;
/** An operator's check, or the result of a rebuild, is dropped if no client has polled for this long. */
const ABANDONED_MS = 30_000;

export interface ConsistencyCheckerOptions {
  readonly nodeId: number;
  readonly checkIntervalMs: number;
  readonly snapshots: SnapshotStore;
  readonly tags: RequestTags;
  readonly network: Network;
  readonly clock: Clock;
  readonly unixMs: () => number;
  readonly logger: Logger;
  readonly controlMessages: ControlMessageSender;
  readonly shardMap: ShardMapCache;
  readonly scheduler: Scheduler;
  /** Stops the node after a fatal error. */
  readonly fail: (error: unknown) => void;
}

/** Why an operation runs. An operator requests a `check` or a `rebuild`, and the leader resumes a stored `rebuild`. */
type Purpose =
  | { readonly type: 'backgroundCheck' }
  | { readonly type: 'check' }
  | { readonly type: 'rebuild'; readonly node: number; readonly from?: number | undefined };

/** A procedure on a group that this node leads. */
interface Operation {
  readonly replica: Replica;
  readonly term: number;
  readonly procedure: Procedure;
  readonly steps: Steps<ShardCheck | undefined>;
  readonly purpose: Purpose;
  /** The ids of the requests that wait for the outcome. */
  readonly pollers: Set<number>;
  lastPolledAt: number;
  outcome?: ShardCheck | EraftError | undefined;
}

/** Runs at most one operation per group, and starts a background check only while no other one compares replicas. */
export class ConsistencyChecker {
  readonly #options: ConsistencyCheckerOptions;
  readonly #procedureOptions: ProcedureOptions;
  readonly #localTasks: LocalTasks;
  readonly #operations = new Map<number, Operation>();
  /** Rebuilds whose outcome only some of their pollers have fetched. They do not delay the group's next operation. */
  readonly #partlyReported = new Set<Operation>();
  /** The earliest time of each replica's next background check. */
  readonly #retryAt = new WeakMap<Replica, number>();
  readonly #rebuildBackoff = new WeakMap<Replica, { readonly attempts: number; readonly until: number }>();
  #nextStartAt: number;
  #nextResumeAt = 0;
  #lastTaskId = 0;

  constructor(options: ConsistencyCheckerOptions) {
    this.#options = options;
    const { nodeId, network, snapshots, tags, clock, unixMs, logger, scheduler, fail } = options;
    const send = (node: number, message: ReplicaTaskRequest | ReplicaTaskReport): void => {
      if (node === nodeId) this.onControlMessage(node, message);
      else options.controlMessages.send(node, message);
      scheduler.requestControlTurn();
    };
    this.#localTasks = new LocalTasks({ snapshots, tags, clock, logger, scheduler, fail, sendReport: send });
    this.#procedureOptions = {
      clock,
      logger,
      unixMs,
      isConnected: (node) => node === nodeId || network.connected(node),
      sendRequest: send,
      nextTaskId: () => ++this.#lastTaskId,
    };
    this.#nextStartAt = clock.now() + this.#limitDelay(STARTUP_DELAY_MS);
  }

  /** Summarizes the verdicts of all groups. Their leaders broadcast them to every node, in the shard descriptors. */
  get status(): ConsistencyStatus {
    const { shardMap, checkIntervalMs, unixMs } = this.#options;
    const groups = new Set([META_GROUP, ...shardMap.shards.map(({ group }) => group)]);
    const verdicts = [...groups].map((shard) => ({ shard, ...(shardMap.find(shard)?.verdict ?? NO_VERDICT) }));
    const oldest = verdicts.reduce(
      (min, { checkedAtMs = Number.NEGATIVE_INFINITY }) => Math.min(min, checkedAtMs),
      Number.POSITIVE_INFINITY,
    );
    const isChecked = Number.isFinite(oldest) && shardMap.isComplete;
    return {
      checkedAtMs: isChecked ? oldest : null,
      ageMs: isChecked ? Math.max(0, Math.round(unixMs() - oldest)) : null,
      intervalMs: checkIntervalMs,
      mismatches: verdicts
        .filter(({ diverged, isDisputed }) => diverged.length > 0 || isDisputed)
        .map(({ shard, diverged, isDisputed }) => ({ shard, diverged, isDisputed })),
    };
  }

  /**
   * Starts an operator's request on the group that `replica` leads, or returns its progress. A request replaces a
   * background check, and waits for the request of another operator. It joins a running rebuild of the same replica,
   * or replaces that rebuild if it names another source.
   *
   * @throws EraftError if the request has failed.
   */
  poll(replica: Replica, request: ConsistencyRequest): ConsistencyReply {
    const finished = [...this.#partlyReported].find((each) => each.replica === replica && each.pollers.has(request.id));
    if (finished !== undefined) return this.#report(finished, request);
    this.#cancelIfSuperseded(replica, request);
    const current = this.#urgentOperation(replica);
    const operation = current ?? this.#start(replica, request);
    if (current === undefined || canJoin(current, request)) operation.pollers.add(request.id);
    if (!operation.pollers.has(request.id)) {
      this.#storeIfRebuild(replica, request);
      return {};
    }
    operation.lastPolledAt = this.#options.clock.now();
    this.#advance(operation);
    if (operation.outcome === undefined) return { archive: operation.procedure.archive };
    this.#drop(operation);
    return this.#report(operation, request);
  }

  /** A member has one stored rebuild, so a request with another `from` cannot wait behind the running one. */
  #cancelIfSuperseded(replica: Replica, request: ConsistencyRequest): void {
    const operation = this.#operations.get(replica.groupId);
    if (operation?.purpose.type !== 'rebuild' || operation.outcome !== undefined || request.type !== 'rebuild') return;
    if (operation.purpose.node !== request.node || operation.purpose.from === request.from) return;
    rebuildChange(replica, request.node, request.from); // throws for an invalid request, which must cancel nothing
    this.#drop(operation);
    operation.outcome = rebuildError(replica.groupId, request.node, 'another request has changed or withdrawn --from');
    this.#partlyReported.add(operation);
  }

  /** Returns the group's operation, unless it is a background check, which any other operation replaces. */
  #urgentOperation({ groupId }: Replica): Operation | undefined {
    const operation = this.#operations.get(groupId);
    return operation?.purpose.type === 'backgroundCheck' ? undefined : operation;
  }

  /** Returns or throws the outcome of a finished operation, and keeps it for the other pollers. */
  #report(operation: Operation, request: ConsistencyRequest): ConsistencyReply {
    const { outcome, procedure, pollers } = operation;
    pollers.delete(request.id);
    if (pollers.size > 0) this.#partlyReported.add(operation);
    else this.#partlyReported.delete(operation);
    if (outcome instanceof EraftError) throw outcome;
    return { check: outcome, archive: procedure.archive };
  }

  onControlMessage(from: number, message: ReplicaTaskRequest | ReplicaTaskReport): void {
    if (message.type === 'replicaTask') this.#localTasks.onRequest(from, message);
    else this.#operations.get(message.group)?.procedure.onReport(from, message);
  }

  tick(now: number): void {
    this.#localTasks.tick(now);
    for (const operation of this.#operations.values()) {
      this.#advance(operation);
      const { purpose, pollers, outcome, lastPolledAt } = operation;
      const isAwaited = pollers.size > 0 && now - lastPolledAt <= ABANDONED_MS;
      if (!isAwaited && (outcome !== undefined || purpose.type === 'check')) this.#drop(operation);
    }
    for (const operation of this.#partlyReported)
      if (now - operation.lastPolledAt > ABANDONED_MS) this.#partlyReported.delete(operation);
    if (now >= this.#nextResumeAt) this.#resumeRebuilds(now);
    if (now >= this.#nextStartAt) this.#startDueCheck(now);
  }

  stop(): void {
    this.#localTasks.stop();
    this.#operations.clear();
    this.#partlyReported.clear();
  }

  /** Stores a rebuild that has to wait for another operation, which may take longer than its caller waits. */
  #storeIfRebuild(replica: Replica, request: ConsistencyRequest): void {
    if (request.type !== 'rebuild') return;
    // Each poll would add another copy to a queue that is not advancing, and fill it. A later poll stores the rebuild.
    if (!replica.changes.isEmpty) return;
    replica.changes.request(
      rebuildChange(replica, request.node, request.from),
      /* isWanted */ () => true,
      /* done */ () => undefined,
    );
    replica.schedule();
  }

  /** Starts the stored rebuilds that are not running. */
  #resumeRebuilds(now: number): void {
    this.#nextResumeAt = now + RESUME_INTERVAL_MS;
    for (const replica of this.#options.scheduler.all) {
      if (!replica.isEstablishedLeader || replica.isQuarantined) continue;
      if (this.#urgentOperation(replica) === undefined) this.#resumeRebuild(replica, now);
    }
  }

  /** Each attempt takes the next of the group's stored rebuilds, so that one that keeps failing blocks no other. */
  #resumeRebuild(replica: Replica, now: number): void {
    const stored = [...replica.conf.members].flatMap(([member, { rebuild }]) =>
      rebuild === undefined ? [] : [{ node: nodeOf(member), from: rebuild.from }],
    );
    if (stored.length === 0) this.#rebuildBackoff.delete(replica);
    const { attempts = 0, until = now } = this.#rebuildBackoff.get(replica) ?? {};
    const reachable = stored.filter(({ node }) => this.#procedureOptions.isConnected(node));
    const next = reachable.length === 0 ? undefined : reachable[attempts % reachable.length];
    if (next !== undefined && now >= until) this.#start(replica, { type: 'rebuild', ...next });
  }

  /**
   * Starts a background check of a group that is due. The time of its last complete check is in the group's
   * configuration, so restarts and leader changes do not postpone the next one. The group that was attempted least
   * recently comes first, so that groups whose checks stay incomplete cannot starve the others.
   */
  #startDueCheck(now: number): void {
    const { checkIntervalMs, scheduler, unixMs } = this.#options;
    this.#nextStartAt = now + this.#limitDelay(START_INTERVAL_MS);
    if (checkIntervalMs === 0) return;
    // A check whose members have all responded does not count, because its group may be unable to commit the verdict.
    const isComparing = ({ purpose, procedure }: Operation) =>
      purpose.type === 'backgroundCheck' && procedure.hasRunningTasks;
    if ([...this.#operations.values()].some(isComparing)) return;
    const nowUnixMs = unixMs();
    const [next] = [...scheduler.all]
      .filter(
        (replica) => replica.isEstablishedLeader && !replica.isQuarantined && !this.#operations.has(replica.groupId),
      )
      .filter((replica) => replica.blockingFullDisks.length === 0) // otherwise the verdict could not commit
      .map((replica) => ({
        replica,
        ageMs: checkAgeMs(replica.conf.verdict, nowUnixMs),
        retryAt: this.#retryAt.get(replica) ?? 0,
      }))
      .filter(({ ageMs, retryAt }) => ageMs > DUE_FRACTION * checkIntervalMs && now >= retryAt)
      .sort((a, b) => a.retryAt - b.retryAt || b.ageMs - a.ageMs);
    if (next !== undefined) this.#advance(this.#start(next.replica, { type: 'backgroundCheck' }));
  }

  #start(replica: Replica, purpose: Purpose): Operation {
    const previous = this.#operations.get(replica.groupId);
    if (previous !== undefined) this.#drop(previous);
    const procedure = new Procedure(this.#procedureOptions, replica, /* isUrgent */ purpose.type !== 'backgroundCheck');
    const steps = purpose.type === 'rebuild' ? procedure.rebuild(purpose.node, purpose.from) : procedure.check();
    const lastPolledAt = this.#options.clock.now();
    if (purpose.type === 'rebuild') {
      const { attempts = 0 } = this.#rebuildBackoff.get(replica) ?? {};
      const until = lastPolledAt + Math.min(REBUILD_DELAY_MS * 2 ** attempts, RETRY_DELAY_MS);
      this.#rebuildBackoff.set(replica, { attempts: attempts + 1, until });
    }
    const operation = {
      replica,
      term: replica.term,
      procedure,
      steps,
      purpose,
      pollers: new Set<number>(),
      lastPolledAt,
    };
    this.#operations.set(replica.groupId, operation);
    return operation;
  }

  /** Runs the operation's next steps. After a leader change it is dropped, and the new leader starts it again. */
  #advance(operation: Operation): void {
    const { replica, term, steps } = operation;
    if (replica.isStopped || replica.role !== 'leader' || replica.term !== term) this.#drop(operation);
    else if (operation.outcome === undefined) {
      try {
        const step = steps.next();
        if (!step.done) return;
        operation.outcome = step.value;
        this.#retryAt.set(replica, this.#options.clock.now() + this.#limitDelay(RETRY_DELAY_MS));
      } catch (error) {
        // A rebuild reports all expected failures with this code. Any other error stops the node.
        if (!(error instanceof EraftError) || error.code !== 'ERAFT_BAD_REQUEST') throw error;
        operation.outcome = error;
        this.#options.logger.warn('a rebuild has failed', { group: replica.groupId, error });
      }
    }
  }

  #drop({ replica, steps }: Operation): void {
    steps.return(undefined);
    this.#operations.delete(replica.groupId);
  }

  /** Applies `DELAY_FRACTION_MAX`, unless `checkIntervalMs` is zero, which disables background checks. */
  #limitDelay(delayMs: number): number {
    return Math.min(delayMs, (this.#options.checkIntervalMs || Number.POSITIVE_INFINITY) * DELAY_FRACTION_MAX);
  }
}

/** Returns true if the operation is still running, and is the rebuild that `request` asks for. */
function canJoin({ purpose, outcome }: Operation, request: ConsistencyRequest): boolean {
  if (outcome !== undefined || purpose.type !== 'rebuild' || request.type !== 'rebuild') return false;
  return purpose.node === request.node && purpose.from === request.from;
}
