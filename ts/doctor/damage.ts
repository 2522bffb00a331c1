// The doctor's report on damaged stores, and on committed entries that the cluster has lost.
import { formatCount, formatIdList } from '../base/format.js';
import type { DamageStatus } from '../proto/status.js';
import type { Finding } from './finding.js';

export function* damageFindings(
  id: number,
  { store, replicasWithoutState, conflicts }: DamageStatus,
): Generator<Finding> {
  if (conflicts.length > 0) {
    const shards = conflicts.map(({ shard }) => shard);
    yield {
      code: 'committed-entries-lost',
      severity: 'critical',
      summary: `node ${id} has committed entries that conflict with the leader of ${formatIdList('shard', shards)}`,
      explanation: `${conflicts[0]?.description}. Another node has lost synced writes, or was started from an older copy of its data. Acknowledged writes may now exist only on node ${id}, which has stopped the affected replicas and keeps their data.`,
      remedy: `Stop node ${id} and copy its data directory. Run \`eraft recover\` on the copy to read the lost writes, and then replace the node. See EraftCommittedEntriesLost in the runbook.`,
    };
  }
  if (store !== undefined) {
    const ranges = store.ranges.map(({ shard, keys }) => ` In shard ${shard}, the damaged key range is ${keys}.`);
    yield {
      code: 'store-damaged',
      severity: 'critical',
      summary: `the store of node ${id} is damaged`,
      explanation: `${store.reason}.${ranges.join('')} The node rebuilds its store once each of its shards has a leader and an intact replica. A shard without such a replica serves the keys that it can read, and refuses writes.`,
      remedy:
        'Start any nodes that are down, and delete nothing. If there is no intact replica, restore a backup. See EraftStoreDamaged in the runbook.',
    };
  } else if (replicasWithoutState > 0) {
    yield {
      code: 'store-rebuilding',
      severity: 'warning',
      summary: `node ${id} is rebuilding its store from its peers`,
      explanation: `it is waiting for the data of ${formatCount(replicasWithoutState, 'replica')}, and forwards requests until then.`,
      remedy: `Keep all other nodes running. Check the disk of node ${id}.`,
    };
  }
}
