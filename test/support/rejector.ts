import { EraftError } from '../../ts/base/errors.js';
import type { Rejector } from '../../ts/kv/pending-request.js';

/** Stands for the node in a unit test that creates its own `PendingRequest`. */
export const REJECTOR: Rejector = {
  countRejection: () => undefined,
  notLeaderError: () => new EraftError('ERAFT_NOT_LEADER', 'there is no leader'),
};
