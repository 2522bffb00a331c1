import type { Clock } from '../../base/clock.js';
import { invariant } from '../../base/invariant.js';
import type { CopyConfirmation } from '../../proto/control-messages.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { RaftConfiguration } from '../../raft/configuration.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { RaftNode } from '../../raft/raft-node.js';
import { CONFIRMATION_LIFETIME_MS, Confirmations, type ConfirmationsOptions } from '../damage/confirmations.js';

interface RemovalGuardOptions {
  readonly groupId: number;
  readonly confirmations: ConfirmationsOptions;
  readonly clock: Clock;
  /** False for a member that is known to be damaged, to have diverged, or to be about to discard its store. */
  readonly isUsableSource: (member: ReplicaId) => boolean;
}

interface Step {
  readonly confirmations: Confirmations;
  /** The leader's commit index when the step began. */
  readonly index: number;
  lastCheckedAt: number;
}

// SAFETY: a replica votes and acknowledges entries even if its store is damaged or was discarded.
// Claim:   no configuration removes the members from which the remaining ones would have to be rebuilt.
// Why:     a configuration that removes a member, or begins to, is proposed only after a remaining replica has confirmed
//          that its store holds everything that was committed when the step began. Entering and leaving a joint
//          configuration are separate steps. A step begins again whenever a node announces the discard of its store
//          (`StoreRepair`). A discard that relies on a leaving member has therefore begun before the step, and its node
//          confirms nothing for it. After the proposal, the leader names only the remaining members to such a node.
// Assumes: the leader has committed an entry in its term, and has applied it.
// Tested:  test/sim/scenarios/last-intact-replica.test.ts
/** Holds back a leader's configurations that remove a member, until a remaining one has confirmed its copy. */
export class RemovalGuard {
  readonly #options: RemovalGuardOptions;
  #step: Step | undefined;

  constructor(options: RemovalGuardOptions) {
    this.#options = options;
  }

  /** Returns whether the leader `raft` may propose `next` now. If not, asks for the missing confirmation. */
  allows(raft: RaftNode, next: RaftConfiguration): boolean {
    const { groupId, isUsableSource } = this.#options;
    const remaining = [...next.voters, ...next.learners];
    if ([...raft.conf.allVoters, ...raft.conf.learners].every((member) => remaining.includes(member))) return true;
    invariant(raft.termAt(raft.commit) === raft.term, 'a leader removes a member only after a commit in its term');
    const sources = remaining.filter(isUsableSource);
    if (sources.includes(raft.id)) return true;
    const { confirmations, index } = this.#currentStep(raft.commit);
    if (confirmations.cover(groupId, (copy) => copy.index >= index && sources.includes(copy.replica))) return true;
    if (confirmations.startRound()) confirmations.request(groupId, sources.map(nodeOf));
    return false;
  }

  onConfirmation(confirmation: CopyConfirmation): void {
    this.#step?.confirmations.add(confirmation);
  }

  /** Forgets all confirmations, including those that are still on their way. */
  restart(): void {
    this.#step = undefined;
  }

  /** A step that has not been checked for a while belongs to a change that was given up. */
  #currentStep(commitIndex: number): Step {
    const now = this.#options.clock.now();
    if (this.#step === undefined || now - this.#step.lastCheckedAt > CONFIRMATION_LIFETIME_MS) {
      const confirmations = new Confirmations(this.#options.confirmations, 'removal');
      this.#step = { confirmations, index: commitIndex, lastCheckedAt: now };
    }
    this.#step.lastCheckedAt = now;
    return this.#step;
  }
}
