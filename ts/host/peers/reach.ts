import type { Logger } from '../../base/logger.js';
import type { GroupWord } from '../../proto/group-words.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { Network } from '../../transport/network.js';
import { isUnfit } from '../disk-health.js';
import type { Group } from '../group.js';
import { Flaps } from './flaps.js';
import type { Words } from './words.js';

const TELL_MS = 1_000;
/** An older count says nothing: its node may stand still. */
const FRESH_MS = 2.5 * TELL_MS;
/** When a node dies or comes back, the others do not all notice it at the same moment. */
const PATIENCE_MS = 3 * TELL_MS;
/** A link that comes and goes is not to take leaders to and fro. */
const DOUBT_MS = 30_000;

const MAKES_WAY = 'this node makes way for other leaders: its link to another node is broken. eraft doctor names it';

export type ReachWord = GroupWord & { what: 'misses' | 'unheard' };

export interface ReachOptions<W> {
  /** This node. */
  readonly id: number;
  /** The group that all nodes belong to. */
  readonly first: Group<W>;
  readonly words: Words;
  readonly logger: Logger;
  readonly network: Pick<Network, 'connected' | 'disconnect'>;
  /** The ids of all nodes. */
  readonly nodes: () => readonly number[];
  readonly groups: () => Iterable<Group<W>>;
}

// SAFETY: the link between two nodes is cut, and both still reach the others.
// Claim:   soon neither leads a group that a third node can lead.
// Why:     while any node misses another, all tell each other how many they miss. Counts are compared only among nodes that know the
//          same members, so a dead node counts for all alike. Who misses more than another one has a broken link, and hands its groups over.
// And:     leadership does not go in circles: each hand-over is to a node that misses fewer, and the controller gives nothing back.
// Checked: test/scenarios/shards/one-link.test.ts
/** Finds nodes that have a broken link, and has this one make way if it is one of them. */
export class Reach<W> {
  readonly flaps = new Flaps();
  readonly #o: ReachOptions<W>;
  /** By node, this one included: how many it cannot reach. */
  readonly #missed = new Map<number, { readonly count: number; readonly at: number }>();
  /** Since when each has missed more nodes than another one. */
  #worseSince = new Map<number, number>();
  /** When each was last found to have a broken link. */
  readonly #brokenAt = new Map<number, number>();
  /** Those that were not connected at the last look. */
  #away: readonly number[] = [];
  /** The record of members that the counts are about. */
  #conf = 0;
  #lookedAt = 0;

  constructor(options: ReachOptions<W>) {
    this.#o = options;
  }

  /** Does that node miss more nodes than others do, or did it lately? This has no patience: that node may have begun to make way already. */
  hasBrokenLink(node: number): boolean {
    return this.#brokenAt.has(node) || this.#worseSince.has(node);
  }

  onWord(from: number, word: ReachWord, now: number): void {
    const { network } = this.#o;
    if (word.what === 'misses') {
      if (word.conf === this.#conf) this.#missed.set(from, { count: word.count, at: now });
    } else if (network.connected(from)) network.disconnect(from);
  }

  /** At each tick. Counts are sent only while some node misses another. */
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

  /** Behind a firewall that is closed one way, the other node still hears this one, and takes the link for good. So it is told. */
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

  /** To the voter that misses the fewest nodes, if that is fewer than `own`. */
  #makeWay(group: Group<W>, own: number): void {
    const { node } = group;
    if (node.role !== 'leader') return;
    const countOf = (replica: number): number => this.#missed.get(nodeOf(replica))?.count ?? own;
    const heirs = node.conf.voters.filter((replica) => countOf(replica) < own && !isUnfit(node.healthOf(replica)));
    if (heirs.sort((a, b) => countOf(a) - countOf(b)).some((heir) => group.handOverTo(heir))) group.wake();
  }
}
