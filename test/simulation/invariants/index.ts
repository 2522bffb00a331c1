// The list of invariants. Each is in its own file, which cites its source.
//
// Where possible, they rely on disk contents (DiskImage) and messages rather than on the state that a replica reports.
import type { Invariant, World } from '../world.js';
import { AnsweredAsAsked } from './answered-as-asked.js';
import { AppliedAlike } from './applied-alike.js';
import { CommittedOnQuorum } from './committed-on-quorum.js';
import { DurableAsTold } from './durable-as-told.js';
import { EachKeyOnce } from './each-key-once.js';
import { ElectionSafety } from './election-safety.js';
import { EmptiedStaysOut } from './emptied-stays-out.js';
import { GivenBack } from './given-back.js';
import { GoneForGood } from './gone-for-good.js';
import { LeaderCompleteness } from './leader-completeness.js';
import { LogMatching } from './log-matching.js';
import { Monotone } from './monotone.js';
import { NoTruncationOfCommitted } from './no-truncation-of-committed.js';
import { OldCopyNoticed } from './old-copy-noticed.js';
import { OneCluster } from './one-cluster.js';
import { OneVote } from './one-vote.js';
import { OrderOfMarks } from './order-of-marks.js';
import { OwnTermCounting } from './own-term-counting.js';
import { PromisesKept } from './promises-kept.js';
import { QueuesBounded } from './queues-bounded.js';
import { ReadsCurrent } from './reads-current.js';
import { RecoveredAsWritten } from './recovered-as-written.js';
import { RefusalsKept } from './refusals-kept.js';
import { SplitAlike } from './split-alike.js';
import { StateMachineSafety } from './state-machine-safety.js';

/**
 * The invariants of each group, in checking order. CommittedOnQuorum records the committed entries, so it precedes
 * their users.
 */
export const OF_EACH_GROUP: readonly ((world: World) => Invariant)[] = [
  (world) => new RecoveredAsWritten(world),
  (world) => new CommittedOnQuorum(world),
  (world) => new GivenBack(world),
  (world) => new DurableAsTold(world),
  (world) => new ElectionSafety(world),
  (world) => new LeaderCompleteness(world),
  (world) => new OneVote(world),
  (world) => new GoneForGood(world),
  (world) => new EmptiedStaysOut(world),
  (world) => new OldCopyNoticed(world),
  (world) => new LogMatching(world),
  (world) => new NoTruncationOfCommitted(world),
  (world) => new OwnTermCounting(world),
  (world) => new StateMachineSafety(world),
  (world) => new AppliedAlike(world),
  (world) => new EachKeyOnce(world),
  (world) => new Monotone(world),
  (world) => new OrderOfMarks(world),
  (world) => new PromisesKept(world),
  (world) => new ReadsCurrent(world),
];

/** The invariants that span all groups or concern clients. */
export const OF_THE_CLUSTER: readonly ((world: Pick<World, 'fail'>) => Invariant)[] = [
  (world) => new OneCluster(world),
  (world) => new SplitAlike(world),
  (world) => new RefusalsKept(world),
  (world) => new AnsweredAsAsked(world),
  (world) => new QueuesBounded(world),
];
