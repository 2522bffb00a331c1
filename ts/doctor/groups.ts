// Checks that every Raft group has a quorum and a leader, and that every node participates in replication.
import { counted, named } from '../base/words.js';
import type { ReplicaRole, ReplicaStatus } from '../proto/status.js';
import { type Check, type Finding, idsOf, type Patient } from './finding.js';
import { type Standing, standingsOf, takesPart } from './standing.js';

/** The lag above which a replica is reported. Under load, a healthy replica lags by a few dozen entries. */
export const LAG_ENTRIES_MAX = 1_000;
/** The number of recent elections that is tolerated. A rolling restart of five nodes can cause this many. */
const ELECTIONS_MAX = 5;

export const groups: Check = function* ({ status, present, measured }) {
  if (present.length === 0) return undefined;
  if (status.clusterId === '') {
    const awaited = idsOf(status.replicas.filter(({ reachable }) => !reachable));
    yield {
      code: 'not-formed',
      severity: 'critical',
      what: 'the cluster has not formed yet',
      why: 'a new cluster forms only after all of its initial nodes have connected to each other. Until then, it serves no reads or writes.',
      remedy: `${awaited.length > 0 ? `Start ${named('node', awaited)}. ` : ''}Check that all nodes have the same \`--peers\`.`,
    };
    return 'not formed';
  }
  const { first, shards } = standingsOf(status);
  const others = shards.filter((shard) => shard !== first);
  if (first.state === 'down') yield noMajority(first, others.length > 0);
  else if (first.state === 'leaderless') yield noLeader('the cluster');
  yield* ofShards(others);
  // Use the minimum, because a node that was down also counts all the elections that it missed.
  const elections = Math.min(...measured.map(({ vitals }) => vitals.elections));
  if (measured.length > 0 && elections > ELECTIONS_MAX) {
    yield {
      code: 'elections',
      severity: 'warning',
      what: `there were ${elections} elections in the last few minutes`,
      why: 'requests stall during each election. The usual cause is a machine, disk or network that pauses for longer than the election timeout.',
      remedy: 'Look for overloaded machines and slow disks, or raise `--election-timeout-ms`.',
    };
  }
  const unlisted = (status.shardCount ?? 1) - shards.length;
  const led = shards.filter(({ leader }) => leader !== null).length;
  return `${led} of ${counted(shards.length, 'shard')} available${unlisted > 0 ? `; ${unlisted} more not checked` : ''}`;
};

function bringBack(missing: readonly number[]): string {
  const lost =
    'Only if the data of those nodes is permanently lost, restore a backup, or run `eraft recover --dry-run` to see what can be recovered.';
  return `Start eraft on ${named('node', missing)}. If it is already running, run \`eraft doctor\` there to check for a network partition. ${lost}`;
}

function noMajority({ nodes, missing }: Standing, isSplit: boolean): Finding {
  const effect = isSplit
    ? 'membership and shards cannot be changed. Shards that still have their own quorum keep serving, unless access control is enabled.'
    : 'writes fail, and only stale reads are served.';
  return {
    code: 'no-majority',
    severity: 'critical',
    what: `no quorum: ${missing.length} of ${counted(nodes.length, 'voting node')} missing`,
    why: `until ${Math.floor(nodes.length / 2) + 1} of the ${nodes.length} voting nodes can reach each other, ${effect}`,
    remedy: bringBack(missing),
  };
}

function noLeader(whom: string): Finding {
  return {
    code: 'no-leader',
    severity: 'critical',
    what: `no leader for ${whom}`,
    why: 'a quorum of nodes responds, but no leader has been elected. Requests are waiting.',
    remedy:
      'An election takes a second or two. If this persists, check that the nodes can reach each other and that their disks work.',
  };
}

function* ofShards(shards: readonly Standing[]): Generator<Finding> {
  const down = shards.filter(({ state }) => state === 'down');
  if (down.length > 0) {
    yield {
      code: 'shards-down',
      severity: 'critical',
      what: `${named('shard', idsOf(down))} ${down.length === 1 ? 'is' : 'are'} unavailable`,
      why: 'a shard needs a majority of its nodes. Without it, writes to its keys fail, and at most stale reads are served.',
      remedy: bringBack([...new Set(down.flatMap(({ missing }) => missing))].sort((a, b) => a - b)),
    };
  }
  const leaderless = shards.filter(({ state }) => state === 'leaderless');
  if (leaderless.length > 0) yield noLeader(named('shard', idsOf(leaderless)));
  const moving = shards.filter(({ learners }) => learners.length > 0);
  if (moving.length > 0) {
    yield {
      code: 'shards-moving',
      severity: 'note',
      what: `${named('shard', idsOf(moving))} ${moving.length === 1 ? 'is' : 'are'} moving`,
      why: 'the target nodes are receiving a copy of the data. A shard stays available while it moves.',
      remedy:
        'No action is needed. If a move does not finish, check that the target nodes (see `eraft shard list`) are running and have free disk space.',
    };
  }
}

export const nodes: Check = function* (patient) {
  const { status, present } = patient;
  if (present.length === 0) return undefined;
  const { first, shards } = standingsOf(status);
  const all = [...new Set([first, ...shards])];
  for (const node of status.replicas) {
    if (!node.reachable) yield away(node, patient, first);
    else if (isTroubled(node, status.clusterId !== '')) yield troubled(node);
    else yield* behind(node, all);
  }
  const open = present.filter(({ auth, address }) => auth !== true && address !== '');
  if (open.length > 0 && present.some(({ auth }) => auth)) {
    yield {
      code: 'auth-partial',
      severity: 'critical',
      what: `access control is disabled on ${named('node', idsOf(open))}`,
      why: 'access control is only partly enabled, and a single node without it gives anyone full access to the cluster.',
      remedy: 'Restart eraft there with `--auth`. Then check `eraft user list` for unexpected users.',
    };
  }
  if (first.nodes.length < 3) {
    yield {
      code: 'few-voters',
      severity: 'note',
      what: `the cluster has only ${counted(first.nodes.length, 'voting node')}`,
      why: 'a cluster needs three voting nodes to survive the failure of a machine.',
      remedy: 'If you need fault tolerance, add nodes with `eraft serve --join`. Otherwise run `eraft backup` regularly.',
    };
  }
  return `${present.filter(takesPart).length} of ${status.replicas.length} active`;
};

function away({ id }: ReplicaStatus, { present }: Patient, first: Standing): Finding {
  const views = present.flatMap(({ peers = [] }) => peers).filter((peer) => peer.id === id);
  const refused = views.find((peer) => peer.refused !== undefined)?.refused;
  if (refused !== undefined) {
    return {
      code: 'node-refused',
      severity: 'warning',
      what: `connections between node ${id} and the other nodes are rejected`,
      why: `${refused}.`,
      remedy: `Read the log of node ${id}. Correct its data directory, version or certificate, and restart it.`,
    };
  }
  const reason = views.find((peer) => peer.unreachable !== undefined)?.unreachable ?? 'no response within one second';
  const isLast =
    first.state === 'exposed' && first.missing.includes(id) && 2 * (first.missing.length + 1) >= first.nodes.length;
  const certified = present.some(({ tls }) => tls) ? ' and a certificate for the next id (`eraft cert node`)' : '';
  const replace = ` If it is permanently lost, start a new node with \`--join\`${certified}, then run \`eraft node replace ${id} NEW\`.`;
  return {
    code: 'node-away',
    severity: 'warning',
    what: `node ${id} is unreachable`,
    why: `${reason}.${isLast ? ' If one more voting node fails, the cluster loses its quorum.' : ''}`,
    remedy: `Start the node. If it is running, check its address and the firewall.${first.state === 'down' ? '' : replace}`,
  };
}

const REMEDIES: Partial<Record<ReplicaRole, string>> = {
  failed: 'Read the log of the node and check its disk, then restart it.',
  unknown: 'Put the original data directory of the node back, or start it with an empty directory and `--join`.',
  removed: 'Stop the node and delete its data directory.',
  blank:
    'Start the other nodes, and check `--peers`. If this node has lost its data, start it with an empty directory and `--join`.',
};

function isTroubled(node: ReplicaStatus, isFormed: boolean): boolean {
  if (node.problem !== undefined && node.vitals?.receiving !== true) return true;
  return node.role === 'blank' ? isFormed : !takesPart(node);
}

function troubled(node: ReplicaStatus): Finding {
  const { id, role, problem = `its role is "${role}"` } = node;
  return {
    code: 'node-troubled',
    severity: 'warning',
    what: `node ${id} ${takesPart(node) ? 'reports a problem' : 'is not participating in the cluster'}`,
    why: `${problem}.`,
    remedy: REMEDIES[role] ?? 'Keep all other nodes running, and read the log of this one.',
  };
}

function* behind({ id, problem }: ReplicaStatus, all: readonly Standing[]): Generator<Finding> {
  const lags = all
    .flatMap(({ nodes, lags }) => (nodes.includes(id) ? lags : [])) // learners are expected to lag
    .filter(({ node, entries, snapshot }) => node === id && (snapshot || entries > LAG_ENTRIES_MAX));
  if (lags.length === 0) return;
  const entries = lags.reduce((sum, lag) => sum + lag.entries, 0);
  yield {
    code: 'node-behind',
    severity: 'warning',
    what: `node ${id} is ${counted(entries, 'entry', 'entries')} behind`,
    why: `${problem ?? 'it was unreachable for a while, or its disk or network cannot keep up with the write load'}.`,
    remedy:
      'Do not stop another node until this one has caught up. If the lag does not shrink, check its disk, or raise `--catch-up-bytes-per-second-max`.',
  };
}
