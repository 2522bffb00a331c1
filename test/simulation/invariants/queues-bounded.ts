import type { Holding } from '../holding.js';
import type { Invariant, World } from '../world.js';

const SLACK_BYTES = 8 * 1024 * 1024; // the last item admitted may exceed a byte limit

/**
 * All queues stay within their limits: pending requests, data in flight to followers or the disk, results and
 * responses.
 *
 * Source: docs/limits.md; etcd-io/raft `MaxInflightMsgs`, `MaxUncommittedEntriesSize`.
 */
export class QueuesBounded implements Invariant {
  readonly #world: Pick<World, 'fail'>;

  constructor(world: Pick<World, 'fail'>) {
    this.#world = world;
  }

  deepCheck({ id, raft, node: { node, host, bounds } }: Holding): void {
    if (node === null || raft === null || host === null) return;
    const { proposalsInFlight, readsWaiting, framesWaitingForLeader, forwardsPending } = node.service.gauges;
    const { queuedBytes, resultsBytes, responsesBytes } = host.progress;
    const measured = [
      ['proposals in flight', proposalsInFlight, bounds.proposalFramesMax],
      // Twice the limit, because as many reads again may wait for a revision or for send capacity.
      ['reads waiting', readsWaiting, 2 * bounds.readFramesMax],
      ['frames waiting for a leader', framesWaitingForLeader, bounds.waitingFramesMax],
      ['forwards', forwardsPending, bounds.forwardFramesMax],
      ['bytes queued for the disk', queuedBytes, bounds.queueBytesMax + SLACK_BYTES],
      ['bytes of results', resultsBytes, bounds.resultsBytesMax + SLACK_BYTES],
      ['bytes of responses', responsesBytes, bounds.answersBytesMax + SLACK_BYTES],
    ] as const;
    for (const [what, value, most] of measured) {
      if (value > most) this.#world.fail('QueuesBounded', `replica ${id} has ${value} ${what}; the limit is ${most}`);
    }
    for (const { id: to, inflightMessages } of raft.progress()) {
      if (inflightMessages > bounds.inflightMessagesMax)
        this.#world.fail('QueuesBounded', `replica ${id} has ${inflightMessages} messages in flight to ${to}; the limit is ${bounds.inflightMessagesMax}`);
    }
  }
}
