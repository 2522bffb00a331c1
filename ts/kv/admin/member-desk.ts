import { EraftError } from '../../base/errors.js';
import { type GroupConf, ROLE } from '../../proto/group-conf.js';
import {
  type MembershipChange,
  decodeMembersRequest,
  encodeMembersReply,
  type MembersReply,
  type NodeInfo,
} from '../../proto/members.js';
import type { ReplicaId } from '../../raft/messages.js';
import type { KvContext } from '../context.js';
import { KIND_NAMES, kindOf } from '../founders.js';
import type { Pending } from '../pending.js';
import type { PlacementDesk } from './placement-desk.js';

/** How often to check whether all shards have moved off a node that is being removed. */
const LOOK_MS = 100;
const LATE = 'the membership change timed out';

/** Handles requests to list or change the cluster's members. Runs on the meta group's leader. */
export class MemberDesk {
  readonly #context: KvContext;
  readonly #placement: PlacementDesk;
  readonly #founders: string;

  /** @param bootstrapId - The bootstrap id stored in this node's data directory. */
  constructor(context: KvContext, placement: PlacementDesk, founders: string) {
    this.#context = context;
    this.#placement = placement;
    this.#founders = founders;
  }

  /**
   * Handles a membership request. Returns false if it started a leadership transfer, in which case the next leader must
   * respond.
   *
   * @throws EraftError ERAFT_BAD_REQUEST, ERAFT_UNAVAILABLE
   */
  take(body: Uint8Array, pending: Pending): boolean {
    const request = decodeMembersRequest(body);
    const { host } = this.#context;
    if (request.type === 'lead' && request.id !== host.membership.id) {
      this.#handOverTo(request.id);
      return false;
    }
    if (request.type === 'list' || request.type === 'lead') {
      // Respond at the end of the turn, so that an in-process client that polls in a loop cannot starve the event loop.
      this.#context.clock.endOfTurn(() => this.#reply(pending, host.membership.conf));
      return true;
    }
    const kind = kindOf(this.#founders);
    if (request.type === 'join' && (request.kind ?? 'store') !== kind)
      throw new EraftError(
        'ERAFT_WRONG_CLUSTER',
        `cannot join: the cluster at this address runs ${KIND_NAMES[kind]}. Check the address`,
      );
    if (request.type === 'join' && host.membership.addressOf(host.membership.id) === '') {
      const why = `peers cannot reach node ${host.membership.id}, because it was started without --peer-listen (option: listen)`;
      throw new EraftError('ERAFT_BAD_REQUEST', `cannot join: ${why}. Restart that node with the option`);
    }
    if (request.type === 'join' && request.id === undefined && this.#context.tls?.isOptional === false)
      throw new EraftError('ERAFT_TLS', 'cannot join without a node certificate. Create one with `eraft cert node`');
    pending.waitsFor = this.#whatFor(this.#takesAway(request) ? request.id : 0);
    pending.fate = 'in-doubt';
    const isWanted = (): boolean => !pending.abandoned();
    const done = (outcome: EraftError | GroupConf): void => {
      if (EraftError.is(outcome)) this.#context.reject(pending, outcome);
      else this.#reply(pending, outcome);
    };
    const change = (): void => {
      const isUsed = (node: number): boolean => this.#placement.isUsed(node);
      const wanted = request.type === 'join' ? { ...request, hostsShards: isUsed } : request;
      // The change may be queued for a long time behind a joining node. During that time the first split can place
      // shards on the drained node, so the last argument checks again that the node is empty.
      host.changes.request(wanted, isWanted, done, () => !this.#takesAway(request) || !isUsed(request.id));
      host.group.schedule();
    };
    if (this.#takesAway(request)) {
      // Validate first, so that a node is not drained for a change that is invalid or would lack a quorum.
      host.changes.dryRun(request, isWanted, (outcome) => {
        if (EraftError.is(outcome)) done(outcome);
        else this.#context.clock.endOfTurn(() => this.#empty(request.id, isWanted, pending, change));
      });
      host.group.schedule();
    } else change();
    return true;
  }

  #takesAway(request: MembershipChange): request is MembershipChange & { type: 'remove' | 'replace' } {
    const { members } = this.#context.host.membership.conf;
    return (request.type === 'remove' || request.type === 'replace') && members.has(request.id);
  }

  #empty(node: number, isWanted: () => boolean, pending: Pending, then: () => void): void {
    this.#placement.leaves(node, isWanted);
    this.#whenEmpty(node, pending, then);
  }

  /** Calls `onDrained` once all shards have moved off `node`. */
  #whenEmpty(node: number, pending: Pending, then: () => void): void {
    if (!this.#placement.isUsed(node)) {
      pending.waitsFor = this.#whatFor(node);
      then();
      return;
    }
    pending.waitsFor = this.#whatStays(node);
    this.#context.clock.after(LOOK_MS, () => {
      if (!pending.abandoned()) this.#whenEmpty(node, pending, then);
    });
  }

  #whatStays(node: number): string {
    const { shards } = this.#context.host.shardMap;
    const stuck = shards.filter(({ nodes, leader }) => leader === 0 && nodes.includes(node)).map(({ group }) => group);
    if (stuck.length === 0) return `${LATE}: shards are still moving off node ${node}. Retry`;
    const why = `shard ${stuck.join(', ')} has a replica on node ${node} and cannot move while most of its nodes are unreachable`;
    return `${LATE}: ${why}. Start those nodes. If they are permanently lost, use eraft recover; data that only they held is lost`;
  }

  /** @param leavingNode - The node being removed, which does not have to be reachable. Zero if there is none. */
  #whatFor(leaver: number): string {
    const { host, network } = this.#context;
    const away = host.membership.ids.filter(
      (id) => id !== host.membership.id && id !== leaver && !network.connected(id),
    );
    if (away.length === 0) return `${LATE}: a new voter must catch up with the leader first. Retry`;
    const why = `a quorum of the new voters must be running, but node ${away.join(', ')} is unreachable`;
    return `${LATE}: ${why}. If it is permanently lost, remove it first (eraft node remove ${away[0]})`;
  }

  #handOverTo(id: ReplicaId): void {
    const { host } = this.#context;
    if (host.membership.conf.members.get(id)?.role !== ROLE.voter)
      throw new EraftError('ERAFT_BAD_REQUEST', `cannot transfer leadership to node ${id}: it is not a voter in this cluster`);
    if (!host.group.transferLeadership(id))
      throw new EraftError('ERAFT_UNAVAILABLE', `cannot transfer leadership to node ${id}: it is unreachable or lagging`);
    host.group.schedule();
  }

  #reply(pending: Pending, conf: GroupConf): void {
    const { clusterId, index } = this.#context.host.membership;
    const nodes = [...conf.members.keys()].sort((a, b) => a - b).map((id) => this.#node(conf, id));
    const { nextId, voters, level, splitLimits } = conf;
    const reply: MembersReply = { cluster: clusterId, bootstrapId: this.#founders, index, nextId, voters, level, splitLimits, nodes };
    pending.reply(encodeMembersReply(reply, pending.group, pending.request));
  }

  #node({ members }: GroupConf, id: ReplicaId): NodeInfo {
    const { host, network } = this.#context;
    const isOwn = id === host.membership.id;
    const role = members.get(id)?.role ?? 0;
    return {
      id,
      uid: host.membership.uidOf(id) ?? null,
      role: (role & ROLE.voter) !== 0 ? 'voter' : role === ROLE.learner ? 'learner' : 'leaving',
      address: host.clientAddressOf(id),
      peerAddress: host.membership.addressOf(id),
      connected: isOwn || network.connected(id),
      leader: id === host.group.raft.leader,
    };
  }
}
