import type { Logger } from '../../base/logger.js';
import { confStateOf } from '../../proto/group-conf.js';
import type { Membership } from './membership.js';

/** Logs changes of the cluster's members and of its feature level. */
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

  /** Returns whether the members have changed since the last call. */
  tell(): boolean {
    const { id: replica, described, conf } = this.#membership;
    const { number, since } = conf.level;
    const isNews = described !== '' && described !== this.#members;
    if (isNews) {
      const voters = confStateOf(conf).voters.toSorted((a, b) => a - b);
      this.#logger.info(`cluster members: ${described}`, { replica, voters });
    }
    if (number > this.#level) {
      const what = `feature level ${number} is now active; eraft versions before ${since} are refused`;
      this.#logger.info(what, { replica, featureLevel: number });
    }
    if (isNews) this.#members = described;
    this.#level = number;
    return isNews;
  }
}
