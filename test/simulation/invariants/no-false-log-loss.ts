import type { GroupContext, Invariant } from '../group-checker.js';
import type { LogLossReport, SimulatedNode } from '../node.js';

/**
 * A node concludes that it has lost a part of its log only if that log was corrupted or rolled back. Such a node stops
 * for good, so a false detection costs a replacement, and one on each of several nodes can cost the quorum. Power
 * failures, torn or reordered unsynced writes, full disks, I/O errors and restarts must never cause one.
 *
 * Source: docs/explanation/consistency.md.
 */
export class NoFalseLogLoss implements Invariant {
  readonly #context: Pick<GroupContext, 'fail'>;

  constructor(context: Pick<GroupContext, 'fail'>) {
    this.#context = context;
  }

  onLogLost(node: SimulatedNode, { kind, reason }: LogLossReport): void {
    // A corrupt log explains only a refused start.
    if (node.wasRolledBack || (node.bitRot !== '' && kind === 'start-refused')) return;
    this.#context.fail('NoFalseLogLoss', `node ${node.id} reports a loss that did not happen (${kind}): ${reason}`);
  }
}
