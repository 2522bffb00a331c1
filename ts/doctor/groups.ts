// Can every group serve, and does every node take part?
import { counted, named } from '../base/words.js';
import type { ReplicaRole, ReplicaStatus } from '../proto/status.js';
import { type Check, type Finding, idsOf, type Patient } from './finding.js';
import { type Standing, standingsOf, takesPart } from './standing.js';

/** Under load, a replica that keeps up lacks some dozens. */
export const LAG_ENTRIES_MAX = 1_000;
/** A restart of five nodes, one after the other, may take as many. */
const ELECTIONS_MAX = 5;

export const groups: Check = function* ({ status, present, measured }) {
  if (present.length === 0) return undefined;
  if (status.clusterId === '') {
    const awaited = idsOf(status.replicas.filter(({ reachable }) => !reachable));
    yield {
      code: 'not-formed',
      severity: 'critical',
      what: 'the cluster has not formed yet',
      why: 'a new cluster begins when all of its nodes have met. Until then, nothing can be read or written.',
      remedy: `${awaited.length > 0 ? `Start ${named('node', awaited)}. ` : ''}Check that all nodes have the same \`--peers\`.`,
    };
    return 'not formed';
  }
  const { first, shards } = standingsOf(status);
  const others = shards.filter((shard) => shard !== first);
  if (first.state === 'down') yield noMajority(first, others.length > 0);
  else if (first.state === 'leaderless') yield noLeader('the cluster');
  yield* ofShards(others);
  // A node that was away counts all elections that it has missed.
  const elections = Math.min(...measured.map(({ vitals }) => vitals.elections));
  if (measured.length > 0 && elections > ELECTIONS_MAX) {
    yield {
      code: 'elections',
      severity: 'warning',
      what: `there were ${elections} elections in the last minutes`,
      why: 'requests wait during each one. Usually a machine, a disk or the network pauses for longer than the election timeout.',
      remedy: 'Look for overloaded machines and slow disks, or raise `--election-timeout-ms`.',
    };
  }
  const unlisted = (status.shardCount ?? 1) - shards.length;
  const led = shards.filter(({ leader }) => leader !== null).length;
  return `${led} of ${counted(shards.length, 'shard')} served${unlisted > 0 ? `; ${unlisted} more not looked at` : ''}`;
};

function bringBack(missing: readonly number[]): string {
  const lost =
    'Only if the data there are lost for good: restore a backup, or see what `eraft recover --dry-run` can save.';
  return `Bring back ${named('node', missing)}: start eraft there. If it runs, ask there too: the network may be cut. ${lost}`;
}

function noMajority({ nodes, missing }: Standing, isSplit: boolean): Finding {
  const effect = isSplit
    ? 'nodes and shards cannot be changed. Shards that have a majority of their own go on, unless access control is on.'
    : 'nothing can be written, and only stale reads are answered.';
  return {
    code: 'no-majority',
    severity: 'critical',
    what: `no majority: ${missing.length} of ${counted(nodes.length, 'voting node')} missing`,
    why: `until ${Math.floor(nodes.length / 2) + 1} of the ${nodes.length} reach each other, ${effect}`,
    remedy: bringBack(missing),
  };
}

function noLeader(whom: string): Finding {
  return {
    code: 'no-leader',
    severity: 'critical',
    what: `nobody leads ${whom}`,
    why: 'enough nodes answer, but they have elected no leader. Requests wait.',
    remedy:
      'An election takes a second or two. If this lasts, check that the nodes reach each other and that their disks work.',
  };
}

function* ofShards(shards: readonly Standing[]): Generator<Finding> {
  const down = shards.filter(({ state }) => state === 'down');
  if (down.length > 0) {
    yield {
      code: 'shards-down',
      severity: 'critical',
      what: `${named('shard', idsOf(down))} cannot be used`,
      why: 'a shard needs most of its nodes. Without them its keys cannot be written, and at best stale reads are answered.',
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
      why: 'the new nodes get a copy first. A shard is served while it moves.',
      remedy:
        'Wait. If a move does not end, check that its new nodes run and have space: `eraft shard list` names them.',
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
      what: `anybody may do everything at ${named('node', idsOf(open))}`,
      why: 'access control is only half turned on, and one node without it opens the whole cluster.',
      remedy: 'Restart eraft there with `--auth`. Then look for strangers in `eraft user list`.',
    };
  }
  if (first.nodes.length < 3) {
    yield {
      code: 'few-voters',
      severity: 'note',
      what: `the cluster has only ${counted(first.nodes.length, 'voting node')}`,
      why: 'it takes three to go on when a machine fails.',
      remedy: 'If you need that, add nodes with `eraft serve --join`. Else run `eraft backup` regularly.',
    };
  }
  return `${present.filter(takesPart).length} of ${status.replicas.length} taking part`;
};

function away({ id }: ReplicaStatus, { present }: Patient, first: Standing): Finding {
  const views = present.flatMap(({ peers = [] }) => peers).filter((peer) => peer.id === id);
  const refused = views.find((peer) => peer.refused !== undefined)?.refused;
  if (refused !== undefined) {
    return {
      code: 'node-refused',
      severity: 'warning',
      what: `node ${id} and the others refuse each other`,
      why: `${refused}.`,
      remedy: `Read the log of node ${id}. Correct its data folder, version or certificate, and start it again.`,
    };
  }
  const reason = views.find((peer) => peer.unreachable !== undefined)?.unreachable ?? 'no answer within a second';
  const isLast =
    first.state === 'exposed' && first.missing.includes(id) && 2 * (first.missing.length + 1) >= first.nodes.length;
  const certified = present.some(({ tls }) => tls) ? ' and a certificate for the next id (`eraft cert node`)' : '';
  const replace = ` If it is gone for good, start a new node with \`--join\`${certified}, then run \`eraft node replace ${id} NEW\`.`;
  return {
    code: 'node-away',
    severity: 'warning',
    what: `node ${id} does not answer`,
    why: `${reason}.${isLast ? ' If one more voting node fails, the majority is lost.' : ''}`,
    remedy: `Start it. If it runs, check its address and the firewall.${first.state === 'down' ? '' : replace}`,
  };
}

const REMEDIES: Partial<Record<ReplicaRole, string>> = {
  failed: 'Read its log, and check its disk. Then start it again.',
  unknown: 'Put its own data folder back, or start it with an empty one and `--join`.',
  removed: 'Stop it, and delete its data folder.',
  blank:
    'Start the other nodes, and check `--peers`. If it has lost its data, start it with an empty folder and `--join`.',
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
    what: `node ${id} ${takesPart(node) ? 'reports a problem' : 'takes no part'}`,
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
    why: `${problem ?? 'it was away, or its disk or network is slower than your writes'}.`,
    remedy:
      'Stop no other node until it has caught up. If it does not gain, check its disk, or raise `--catch-up-bytes-per-second-max`.',
  };
}
