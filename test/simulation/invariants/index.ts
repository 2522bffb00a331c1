// The list of invariants. Each is in its own file, which cites its source.
//
// Where possible, they rely on disk contents (DiskImage) and messages rather than on the state that a replica reports.
import type { GroupContext, Invariant } from '../group-checker.js';
import { PromisesKept } from './ack-is-durable.js';
import { AppliedAlike } from './applied-state-matches.js';
import { OwnTermCounting } from './commits-own-term.js';
import { CommittedOnQuorum } from './committed-on-quorum.js';
import { DurableAsTold } from './durable-as-reported.js';
import { ElectionSafety } from './election-safety.js';
import { OrderOfMarks } from './index-order.js';
import { LeaderCompleteness } from './leader-completeness.js';
import { LogMatching } from './log-matching.js';
import { GivenBack } from './log-repair-complete.js';
import { Monotone } from './monotone.js';
import { NoTruncationOfCommitted } from './no-truncation-of-committed.js';
import { OneCluster } from './one-cluster.js';
import { OneVote } from './one-vote.js';
import { QueuesBounded } from './queues-bounded.js';
import { EachKeyOnce } from './range-matches-splits.js';
import { ReadsCurrent } from './read-index-current.js';
import { RecoveredAsWritten } from './recovered-as-written.js';
import { RefusalsKept } from './rejected-not-applied.js';
import { GoneForGood } from './removal-is-permanent.js';
import { AnsweredAsAsked } from './response-matches-request.js';
import { OldCopyNoticed } from './rollback-detected.js';
import { SplitAlike } from './split-deterministic.js';
import { StateMachineSafety } from './state-machine-safety.js';
import { EmptiedStaysOut } from './wiped-node-is-silent.js';

/**
 * The invariants of each group, in checking order. CommittedOnQuorum records the committed entries, so it precedes
 * their users.
 */
export const GROUP_INVARIANTS: readonly ((context: GroupContext) => Invariant)[] = [
  (context) => new RecoveredAsWritten(context),
  (context) => new CommittedOnQuorum(context),
  (context) => new GivenBack(context),
  (context) => new DurableAsTold(context),
  (context) => new ElectionSafety(context),
  (context) => new LeaderCompleteness(context),
  (context) => new OneVote(context),
  (context) => new GoneForGood(context),
  (context) => new EmptiedStaysOut(context),
  (context) => new OldCopyNoticed(context),
  (context) => new LogMatching(context),
  (context) => new NoTruncationOfCommitted(context),
  (context) => new OwnTermCounting(context),
  (context) => new StateMachineSafety(context),
  (context) => new AppliedAlike(context),
  (context) => new EachKeyOnce(context),
  (context) => new Monotone(context),
  (context) => new OrderOfMarks(context),
  (context) => new PromisesKept(context),
  (context) => new ReadsCurrent(context),
];

/** The invariants that span all groups or concern clients. */
export const CLUSTER_INVARIANTS: readonly ((context: Pick<GroupContext, 'fail'>) => Invariant)[] = [
  (context) => new OneCluster(context),
  (context) => new SplitAlike(context),
  (context) => new RefusalsKept(context),
  (context) => new AnsweredAsAsked(context),
  (context) => new QueuesBounded(context),
];
