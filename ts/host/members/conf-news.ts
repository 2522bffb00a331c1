import type { Logger } from '../../base/logger.js';
import { confStateOf } from '../../proto/group-conf.js';
import type { Membership } from './membership.js';

/** Says in the log who belongs to the cluster, and which feature level is in force, when that changes. */
export class ConfNews {
  readonly #logger: Logger;
  readonly #membership: Membership;
  #members: string;
  #level: number;

  constructor(membership: Membership, logger: Logger) {
    this.#logger = logger;
    this.#membership = membership;
    this.#members = membership.described;
    this.#level = membership.conf.level.number;
  }

  /** Returns whether there was news. */
  tell(): boolean {
    const { id: replica, described, conf } = this.#membership;
    const { number, since } = conf.level;
    const isNews = described !== '' && described !== this.#members;
    if (isNews) {
      const voters = confStateOf(conf).voters.toSorted((a, b) => a - b);
      this.#logger.info(`members of the cluster: ${described}`, { replica, voters });
    }
    if (number > this.#level) {
      const what = `feature level ${number} is in force: versions of eraft before ${since} are refused from now on`;
      this.#logger.info(what, { replica, featureLevel: number });
    }
    if (isNews) this.#members = described;
    this.#level = number;
    return isNews;
  }
}
