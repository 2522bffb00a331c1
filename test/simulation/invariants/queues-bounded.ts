import type { GroupContext, Invariant } from '../group-checker.js';
import type { TrackedReplica } from '../tracked-replica.js';

const SLACK_BYTES = 8 * 1024 * 1024; // the last item admitted may exceed a byte limit

/**
 * All queues stay within their limits: pending client requests, data in flight to followers or the disk, and output of
 * the Rust storage engine that JavaScript has not collected yet. That output is either "results" of applied commands,
 * or "responses" to background reads. A "frame" is one message from a client, and a "forward" is a request that was
 * passed on to the leader.
 *
 * Sources of this invariant: docs/internals/replication.md; etcd-io/raft `MaxInflightMsgs`,
 * `MaxUncommittedEntriesSize`.
 */
export class QueuesBounded implements Invariant {
  readonly #context: Pick<GroupContext, 'fail'>;

  constructor(context: Pick<GroupContext, 'fail'>) {
    this.#context = context;
  }

  /** Called periodically, instead of after every event. */
  deepCheck({ id, raft, node: { kvNode, multiRaft, limits } }: TrackedReplica): void {
    // Skip a replica that is not running.
    if (kvNode === null || raft === null || multiRaft === null) return;
    const { proposalsInFlight, readsWaiting, framesWaitingForLeader, forwardsPending } = kvNode.service.gauges;
    const { queuedBytes, resultsBytes, responsesBytes } = multiRaft.cluster.progress;
    const measured = [
      ['proposals in flight', proposalsInFlight, limits.proposalFramesMax],
      // The gauge sums two queues that each have this limit: reads that wait for a read index, and reads that wait for
      // the replica to catch up or for a slow client.
      ['reads waiting', readsWaiting, 2 * limits.readFramesMax],
      ['frames waiting for a leader', framesWaitingForLeader, limits.waitingFramesMax],
      ['forwards', forwardsPending, limits.forwardFramesMax],
      ['bytes queued for the disk', queuedBytes, limits.queueBytesMax + SLACK_BYTES],
      ['bytes of results', resultsBytes, limits.resultsBytesMax + SLACK_BYTES],
      ['bytes of responses', responsesBytes, limits.responsesBytesMax + SLACK_BYTES],
    ] as const;
    for (const [name, value, limit] of measured) {
      if (value > limit)
        this.#context.fail('QueuesBounded', `replica ${id} has ${value} ${name}; the limit is ${limit}`);
    }
    for (const { id: to, inflightMessages } of raft.progress()) {
      if (inflightMessages > limits.inflightMessagesMax)
        this.#context.fail(
          'QueuesBounded',
          `replica ${id} has ${inflightMessages} messages in flight to ${to}; the limit is ${limits.inflightMessagesMax}`,
        );
    }
  }
}
