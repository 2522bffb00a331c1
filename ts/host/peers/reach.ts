import type { Logger } from '../../base/logger.js';
import type { GroupWord } from '../../proto/group-words.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { Network } from '../../transport/network.js';
import { isUnfit } from '../disk-health.js';
import type { Group } from '../group.js';
import { Flaps } from './flaps.js';
import type { Words } from './words.js';

const TELL_MS = 1_000;
/** Older reports are ignored, because their sender may be paused. */
const FRESH_MS = 2.5 * TELL_MS;
/** Allows for nodes noticing a peer's failure or return at different times. */
const PATIENCE_MS = 3 * TELL_MS;
/**
 * How long a link still counts as broken after it recovers, so that a flapping link does not move leaders back and
 * forth.
 */
const DOUBT_MS = 30_000;

const MAKES_WAY = 'transferring leadership away from this node because its link to a peer is broken; run eraft doctor to find the link';

export type ReachWord = GroupWord & { what: 'misses' | 'unheard' };

export interface ReachOptions<W> {
  /** The id of this node. */
  readonly id: number;
  /** This node's replica of the meta group. */
  readonly first: Group<W>;
  readonly words: Words;
  readonly logger: Logger;
  readonly network: Pick<Network, 'connected' | 'disconnect'>;
  /** Returns the ids of all nodes in the cluster. */
  readonly nodes: () => readonly number[];
  readonly groups: () => Iterable<Group<W>>;
}

// SAFETY: a partial partition, in which two nodes cannot reach each other but both reach the others.
// Claim:   soon, neither of the two leads a group that a third node could lead.
// Why:     while any node has an unreachable peer, all nodes exchange their counts of unreachable peers. Counts are
//          compared only between nodes with the same configuration, so a dead node raises all counts equally. A node
//          with a higher count than another has a broken link, and transfers its leaderships. Leadership cannot cycle,
//          because each transfer goes to a node with a lower count, and the placement controller does not move it back.
// Tested:  test/scenarios/shards/one-link.test.ts
/** Detects nodes with a broken link, and gives up this node's leaderships if it is one of them. */
export class Reach<W> {
  readonly flaps = new Flaps();
  readonly #o: ReachOptions<W>;
  /** The number of peers that each node, including this one, cannot reach. */
  readonly #missed = new Map<number, { readonly count: number; readonly at: number }>();
  /** For each node whose count is above the minimum, the time since when it has been. */
  #worseSince = new Map<number, number>();
  /** The time at which each node was last found to have a broken link. */
  readonly #brokenAt = new Map<number, number>();
  /** The peers that were disconnected at the last check. */
  #away: readonly number[] = [];
  /** The log index of the configuration to which the counts refer. */
  #conf = 0;
  #lookedAt = 0;

  constructor(options: ReachOptions<W>) {
    this.#o = options;
  }

  /**
   * Returns whether `node` has, or recently had, more unreachable peers than another node. The grace period does not
   * apply here, because that node may already be transferring its leaderships.
   */
  hasBrokenLink(node: number): boolean {
    return this.#brokenAt.has(node) || this.#worseSince.has(node);
  }

  onWord(from: number, word: ReachWord, now: number): void {
    const { network } = this.#o;
    if (word.what === 'misses') {
      if (word.conf === this.#conf) this.#missed.set(from, { count: word.count, at: now });
    } else if (network.connected(from)) network.disconnect(from);
  }

  /**
   * Exchanges and compares the counts, once per interval. Counts are sent only while some node has an unreachable peer.
   */
  look(now: number): void {
    if (now - this.#lookedAt < TELL_MS) return;
    this.#lookedAt = now;
    const { id, first, words, nodes, network } = this.#o;
    const others = nodes().filter((node) => node !== id);
    const reached = others.filter((node) => network.connected(node));
    this.flaps.keepOnly(others);
    this.#tellUnheard(others.filter((node) => !reached.includes(node)));
    const count = others.length - reached.filter((node) => !this.flaps.isFlapping(node, now)).length;
    for (const [node, { at }] of this.#missed)
      if (now - at > FRESH_MS || !reached.includes(node) || first.confIndex !== this.#conf) this.#missed.delete(node);
    this.#conf = first.confIndex;
    this.#missed.set(id, { count, at: now });
    const wasBroken = this.#brokenAt.has(id);
    this.#judge(now);
    if (!wasBroken && this.#brokenAt.has(id))
      this.#o.logger.warn(MAKES_WAY, { event: 'yielding-leadership', replica: id, away: this.#away });
    if ([...this.#missed.values()].some((each) => each.count > 0))
      for (const node of reached) words.tell(node, { what: 'misses', group: first.id, conf: this.#conf, count });
    if (this.#brokenAt.get(id) === now) for (const group of this.#o.groups()) this.#makeWay(group, count);
  }

  /**
   * Asks peers that stay disconnected to reconnect. If a firewall blocks only one direction, the peer still receives
   * from this node, and would otherwise consider the link healthy.
   */
  #tellUnheard(away: readonly number[]): void {
    const { first, words } = this.#o;
    for (const node of away) if (this.#away.includes(node)) words.tell(node, { what: 'unheard', group: first.id });
    this.#away = away;
  }

  #judge(now: number): void {
    const fewest = Math.min(...[...this.#missed.values()].map(({ count }) => count));
    const worse = [...this.#missed].filter(([, { count }]) => count > fewest);
    this.#worseSince = new Map(worse.map(([node]) => [node, this.#worseSince.get(node) ?? now]));
    for (const [node, since] of this.#worseSince) if (now - since >= PATIENCE_MS) this.#brokenAt.set(node, now);
    for (const [node, at] of this.#brokenAt) if (now - at > DOUBT_MS) this.#brokenAt.delete(node);
  }

  /** Transfers leadership to the healthy voter with the fewest unreachable peers, if that is fewer than `ownCount`. */
  #makeWay(group: Group<W>, own: number): void {
    const { node } = group;
    if (node.role !== 'leader') return;
    const countOf = (replica: number): number => this.#missed.get(nodeOf(replica))?.count ?? own;
    const heirs = node.conf.voters.filter((replica) => countOf(replica) < own && !isUnfit(node.healthOf(replica)));
    if (heirs.sort((a, b) => countOf(a) - countOf(b)).some((heir) => group.handOverTo(heir))) group.wake();
  }
}
