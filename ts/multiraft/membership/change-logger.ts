import type { Logger } from '../../base/logger.js';
import { confStateOf } from '../../proto/group-conf.js';
import type { Membership } from './membership.js';

/** Logs changes of the cluster's members and of its feature level (the version of replicated behaviour in use). */
export class MembershipChangeLogger {
  readonly #logger: Logger;
  readonly #membership: Membership;
  #loggedMembers: string;
  #loggedLevel: number;

  constructor(membership: Membership, logger: Logger) {
    this.#logger = logger;
    this.#membership = membership;
    this.#loggedMembers = membership.description;
    this.#loggedLevel = membership.conf.level.number;
  }

  /** Logs any changes since the last call, and returns whether the members have changed. */
  logChanges(): boolean {
    const { id: node, description, conf } = this.#membership;
    const { number: levelNumber, since: sinceVersion } = conf.level;
    // The description is empty during a joint configuration, which is not logged.
    const membersChanged = description !== '' && description !== this.#loggedMembers;
    if (membersChanged) {
      const voters = confStateOf(conf).voters.toSorted((a, b) => a - b);
      this.#logger.info(`cluster members: ${description}`, { node, voters });
    }
    if (levelNumber > this.#loggedLevel) {
      const message = `feature level ${levelNumber} is now active; eraft versions before ${sinceVersion} are refused`;
      this.#logger.info(message, { node, featureLevel: levelNumber });
    }
    if (membersChanged) this.#loggedMembers = description;
    this.#loggedLevel = levelNumber;
    return membersChanged;
  }
}
