import type { Logger } from '../base/logger.js';
import type { SplitChild, Storage } from '../storage/index.js';
import type { Network } from '../transport/network.js';
import type { BusyPoller } from './busy-poll.js';
import type { MultiRaftService } from './dependencies.js';
import type { WalBatch } from './log/wal-batch.js';
import type { Admission } from './membership/admission.js';
import type { LaggingFollowers } from './peers/catch-up.js';
import type { ControlMessageSender } from './peers/control-messages.js';
import type { Outbox } from './peers/outbox.js';
import type { Replica } from './replica.js';
import type { StorageResponses } from './request-tags.js';
import type { Scheduler } from './scheduler.js';
import type { DescriptorBroadcast } from './shards/descriptor-broadcast.js';
import type { ReplicaLifecycle } from './shards/lifecycle.js';
import type { Quiescence } from './shards/quiescence.js';
import type { Tick } from './tick-pacer.js';

interface EventLoopOptions {
  readonly nodeId: number;
  readonly storage: Storage;
  readonly network: Network;
  readonly logger: Logger;
  readonly busyPoller: BusyPoller | undefined;
  readonly service: MultiRaftService;
  readonly scheduler: Scheduler;
  readonly metaReplica: Replica;
  readonly admission: Admission;
  readonly lifecycle: ReplicaLifecycle;
  readonly quiescence: Quiescence;
  readonly laggingFollowers: LaggingFollowers;
  readonly descriptorBroadcast: DescriptorBroadcast;
  readonly storageResponses: StorageResponses;
  readonly outbox: Outbox;
  readonly walBatch: WalBatch;
  readonly controlMessages: ControlMessageSender;
  readonly periodicTasks: readonly { tick(now: number): void }[];
  readonly fail: (error: unknown) => void;
}

/** The main loop of a node: the order of the steps in a turn, which `Scheduler` starts, and in a tick. */
export class EventLoop {
  readonly #options: EventLoopOptions;
  /** The number of groups that splits have created, as of the last turn. */
  #splitCount = 0;

  constructor(options: EventLoopOptions) {
    this.#options = options;
  }

  turn(): void {
    const { scheduler, service, fail } = this.#options;
    try {
      this.#pollStorage();
      const { scheduled } = scheduler;
      scheduler.resumeDelayedProposals();
      for (const replica of scheduled) replica.advanceSnapshots();
      service.beforeTurn();
      for (const replica of scheduled) replica.propose();
      this.#processScheduled();
      scheduler.endTurn();
    } catch (error) {
      fail(error);
    }
  }

  /** Processes what the storage engine has completed since the last turn. */
  #pollStorage(): void {
    const { storage, scheduler, admission, storageResponses } = this.#options;
    const progress = storage.poll();
    if (progress.failureCode !== 0) throw storage.failure() ?? new Error('the storage engine has failed');
    scheduler.onProgress(progress);
    if (progress.splitCount !== this.#splitCount) this.#onSplitsApplied(storage.takeSplitChildren());
    this.#splitCount = progress.splitCount;
    admission.onDurable(progress.durableSeq);
    if (progress.responsesBytes > 0) storageResponses.drain();
  }

  /** Handles each `Ready`, applies entries and lets the service respond, and repeats while that creates more work. */
  #processScheduled(): void {
    const { scheduler, admission, service, metaReplica, lifecycle, descriptorBroadcast } = this.#options;
    const { scheduled } = scheduler;
    for (;;) {
      if (scheduled.size > 1) this.#submitEntriesTogether();
      for (const replica of scheduled) replica.processReady();
      this.#flush();
      for (const replica of scheduled) replica.apply();
      // The cluster id becomes known when the meta group's first entry is applied.
      admission.loadClusterId();
      const submittedWork = service.afterApply();
      if (!this.#hasMoreWork(submittedWork)) break;
    }
    // A node whose meta log was damaged fetches it again (membership/repair.ts). Replaying that log could recreate a
    // lost replica of the first shard under its old id, so the repair ends only once that replica's tombstone is
    // durable.
    const canFinishRepair =
      metaReplica.isPersisted && (!admission.isPersistingRepair || lifecycle.tombstoneFirstShardIfLost());
    if (admission.advanceRepair(canFinishRepair)) scheduler.schedule(metaReplica);
    for (const replica of scheduled) if (replica.detectRoleChange()) service.onRoleChange(replica);
    // If the shard map has changed, run another turn, because a request may be waiting for the change.
    if (descriptorBroadcast.broadcastChanges(scheduled)) scheduler.requestTurn();
    this.#flush();
  }

  #submitEntriesTogether(): void {
    const { scheduler, walBatch } = this.#options;
    for (const replica of scheduler.scheduled) replica.batchReady();
    walBatch.flush();
  }

  /**
   * Returns whether a replica of this turn must be processed again.
   * @param submittedWork - True if the service has just submitted something to the storage engine. That needs another
   *   pass to flush it, unless every replica is blocked by a full WAL queue.
   */
  #hasMoreWork(submittedWork: boolean): boolean {
    const { scheduler } = this.#options;
    for (const replica of scheduler.scheduled)
      if (replica.hasReady || (submittedWork && !replica.isBlocked)) return true;
    return false;
  }

  /**
   * Flushes to the network first and then to the disk. Replication takes longer than the local write, and waking the
   * WAL's writer thread may preempt this thread. Finally starts the applies that were queued as non-urgent.
   */
  #flush(): void {
    const { controlMessages, outbox, scheduler, network, storage } = this.#options;
    const sentControlMessages = controlMessages.flush();
    // `controlMessages.flush` and `outbox.flush` only queue frames on the network, and return whether there were any.
    if (outbox.flush() || sentControlMessages || scheduler.needsNetworkFlush) network.flush();
    scheduler.needsNetworkFlush = false;
    storage.log.startWrite();
    storage.stateMachine.startDeferredApply();
  }

  tick({ now, afterPause, skippedTicks, nextDelayMs }: Tick): void {
    const { logger, nodeId, busyPoller, scheduler, admission, quiescence, metaReplica } = this.#options;
    const { laggingFollowers, lifecycle, descriptorBroadcast, periodicTasks, service, fail } = this.#options;
    if (afterPause)
      logger.warn('this process was paused: a tick came late by more than two heartbeat intervals', {
        node: nodeId,
      });
    busyPoller?.endWait(/* isTick */ true);
    try {
      // Group commit holds proposals back until the WAL write in flight ends. Release them, so that a stalled disk
      // delays them by at most a tick. Groups can then still commit on their followers' disks.
      scheduler.endGroupCommit();
      admission.retryAdmission();
      const { activeReplicas } = quiescence;
      quiescence.tick(now, nextDelayMs, /* mayQuiesce */ (replica) => replica !== metaReplica);
      laggingFollowers.recount(activeReplicas);
      if (admission.isAdmitted) metaReplica.addSkippedTicks(skippedTicks);
      scheduler.tick(now, afterPause, admission.isAdmitted);
      lifecycle.tick(activeReplicas);
      descriptorBroadcast.measureSizes(now, activeReplicas);
      for (const task of periodicTasks) task.tick(now);
      service.onTick(now);
    } catch (error) {
      fail(error);
    }
    scheduler.requestTurn();
  }

  #onSplitsApplied(children: readonly SplitChild[]): void {
    const { lifecycle, scheduler, descriptorBroadcast } = this.#options;
    lifecycle.onSplitsApplied(children);
    const changed = new Set(children.flatMap(({ group, parent }) => [group, parent]));
    const present = [...changed].map((groupId) => scheduler.find(groupId));
    descriptorBroadcast.onSplit(present.filter((replica): replica is Replica => replica !== undefined));
  }
}
