import type { Clock } from '../../base/clock.js';
import type { GroupWord } from '../../proto/group-words.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { Message } from '../../raft/messages.js';
import type { Hosted } from '../hosted.js';
import type { Words } from '../peers/words.js';

/** How long a group must be idle before it quiesces. */
const CALM_MS = 1_000;
/** How often the leader of a quiescent group asks its followers to confirm again. */
const ASK_MS = 60_000;

export interface RestOptions {
  readonly words: Words;
  readonly clock: Clock;
  readonly electionTimeoutMs: number;
  readonly isConnected: (node: number) => boolean;
}

export type RestWord = GroupWord & { what: 'rest' | 'rests' | 'woken' };

/** The message types that unquiesce a follower, because they need more than a reply. */
const WAKING: ReadonlySet<Message['type']> = new Set(['append', 'snapshot', 'preVote', 'vote', 'timeoutNow']);

interface Calm {
  readonly since: number;
  /** The last log index when the idle period began. */
  readonly index: number;
}

interface Asked {
  readonly index: number;
  readonly term: number;
  /** The nodes that have not agreed yet. */
  readonly open: Set<number>;
}

// SAFETY: quiescent groups do not tick.
// Claim:   a group whose leader fails elects a new one within an election timeout plus an election, as if it had
//          ticked. Quiescence affects only timing, never Raft's safety.
// Why:     a leader asks to quiesce only if its group is idle, and all reachable members have and have committed its
//          whole log. Once they agree, all of them stop ticking. A follower then considers its leader alive as long as
//          frames arrive from the leader's node, which sends keep-alives. The group unquiesces on a Raft message, on a
//          request to its leader, or when a member's node disconnects or reconnects. Skipped ticks look like a process
//          pause to Raft, and votes, quorums and terms are unchanged.
// Assumes: a connection ends with its process, so a restarted node is not mistaken for the former leader. If a leader
//          silently steps down and cannot campaign, its followers notice only when its once-a-minute confirmation fails
//          to arrive.
// Tested:  test/kv/quiet.test.ts
/** Decides which replicas are active and tick, and which are quiescent. */
export class Rest<W> {
  readonly awake = new Set<Hosted<W>>();
  readonly #o: RestOptions;
  readonly #calm = new Map<Hosted<W>, Calm>();
  readonly #asked = new Map<Hosted<W>, Asked>();
  /** The time at which each quiescent replica last confirmed that state, oldest first. */
  readonly #resting = new Map<Hosted<W>, number>();
  /** For each peer, the quiescent replicas whose leader is on that peer, or that lead a follower on it. */
  readonly #ties = new Map<number, Set<Hosted<W>>>();
  readonly #heardAt = new Map<number, number>();
  #lookedAt = 0;

  constructor(options: RestOptions) {
    this.#o = options;
  }

  get count(): number {
    return this.#resting.size;
  }

  /**
   * Unquiesces a replica if the message needs work. Heartbeats and their replies do not, because they may have been in
   * flight when the group quiesced.
   */
  onMessage(hosted: Hosted<W>, { type }: Message): void {
    const { node, id: group } = hosted.group;
    const isNews = node.role === 'leader' ? type !== 'heartbeatReply' : WAKING.has(type);
    if (!isNews || !this.#resting.has(hosted)) return;
    this.wake(hosted);
    // The candidate may be unable to reach the leader, which would stay quiescent and be deposed without noticing.
    if (type === 'preVote' && node.role === 'follower' && node.leader !== 0)
      this.#o.words.tell(nodeOf(node.leader), { what: 'woken', group });
  }

  /** Unquiesces a leader that has local work. A follower can do its work without ticking. */
  onWork(hosted: Hosted<W>): void {
    if (this.#resting.has(hosted) && hosted.group.node.role === 'leader') this.wake(hosted);
  }

  /**
   * Unquiesces a replica if its turn has left it leaderless, with an unhealthy disk, or as a leader that is no longer
   * idle.
   */
  afterTurn(hosted: Hosted<W>): void {
    const { role, leader } = hosted.group.node;
    const isDisturbed = role === 'leader' && this.#resting.has(hosted) && !hosted.isCalm;
    if (leader === 0 || hosted.isUnfit || isDisturbed) this.wake(hosted);
  }

  wake(hosted: Hosted<W>): void {
    this.#calm.delete(hosted);
    this.#asked.delete(hosted);
    if (this.#resting.delete(hosted)) for (const tied of this.#ties.values()) tied.delete(hosted);
    this.awake.add(hosted);
  }

  forget(hosted: Hosted<W>): void {
    this.wake(hosted);
    this.awake.delete(hosted);
  }

  /** Records that a frame has arrived from `node`. */
  heard(node: number): void {
    this.#heardAt.set(node, this.#o.clock.now());
  }

  /** Unquiesces the replicas whose leader or follower is on a node that has connected or disconnected. */
  onConnected(node: number): void {
    this.heard(node);
    for (const hosted of [...(this.#ties.get(node) ?? [])]) this.wake(hosted);
  }

  /**
   * Quiesces idle groups, sends keep-alives and checks the liveness of leaders. Runs before the replicas tick.
   * @param mayQuiesce - Returns false for the meta group, which always stays active.
   */
  look(now: number, mayRest: (hosted: Hosted<W>) => boolean): void {
    for (const hosted of this.awake) {
      const { lastIndex: index } = hosted.group.node;
      const calm = this.#calm.get(hosted);
      if (!mayRest(hosted) || !hosted.isCalm) this.#calm.delete(hosted);
      else if (calm?.index !== index) this.#calm.set(hosted, { since: now, index });
      else if (now - calm.since >= CALM_MS) this.#suggest(hosted, now);
    }
    if (now - this.#lookedAt < this.#o.electionTimeoutMs / 4) return;
    this.#lookedAt = now;
    for (const [node, tied] of this.#ties) {
      if (tied.size > 0 && this.#o.isConnected(node)) this.#o.words.greet(node);
      if (now - (this.#heardAt.get(node) ?? now) <= this.#o.electionTimeoutMs) continue;
      for (const hosted of [...tied]) if (hosted.group.node.role !== 'leader') this.wake(hosted);
    }
    for (const [hosted, since] of this.#resting) {
      const lateMs = now - since - ASK_MS;
      if (lateMs <= 0) break;
      const isLeader = hosted.group.node.role === 'leader';
      if (isLeader && !this.#asked.has(hosted)) this.#suggest(hosted, now);
      else if (lateMs > (isLeader ? this.#o.electionTimeoutMs : ASK_MS)) this.wake(hosted);
    }
  }

  onWord(from: number, word: RestWord, hosted: Hosted<W>): void {
    if (word.what === 'woken') {
      this.onWork(hosted);
      return;
    }
    const { node, id: group } = hosted.group;
    const { term, index } = word;
    if (word.what === 'rest') {
      if (nodeOf(node.leader) !== from || node.term !== term || node.commit !== index) return;
      if (!hosted.holdsAll) {
        hosted.group.demandApply(); // so that it can agree to the next request
        return;
      }
      this.#rest(hosted);
      this.#o.words.tell(from, { what: 'rests', group, term, index });
      return;
    }
    const asked = this.#asked.get(hosted);
    if (asked === undefined || asked.term !== term || asked.index !== index) return;
    asked.open.delete(from);
    if (asked.open.size === 0) this.#rest(hosted);
  }

  #suggest(hosted: Hosted<W>, now: number): void {
    const { node, id: group, conf } = hosted.group;
    const { term, lastIndex: index } = node;
    this.#calm.set(hosted, { since: now, index }); // repeats the request if a follower does not reply
    const others = [...conf.members.keys()].filter((id) => id !== node.id).map(nodeOf);
    const open = new Set(others.filter((other) => this.#o.isConnected(other)));
    const isThere = (id: number): boolean => id === node.id || open.has(nodeOf(id));
    // Without a reachable quorum, stay active so that check-quorum makes the leader step down.
    if (node.conf.verdict(isThere) !== 'won') return;
    this.#asked.set(hosted, { index, term, open });
    for (const other of open) this.#o.words.tell(other, { what: 'rest', group, term, index });
    if (open.size === 0) this.#rest(hosted);
  }

  #rest(hosted: Hosted<W>): void {
    this.wake(hosted);
    this.awake.delete(hosted);
    this.#resting.set(hosted, this.#o.clock.now());
    const { node, conf } = hosted.group;
    for (const id of node.role === 'leader' ? conf.members.keys() : [node.leader]) {
      if (id === node.id) continue;
      const tied = this.#ties.get(nodeOf(id));
      if (tied === undefined) this.#ties.set(nodeOf(id), new Set([hosted]));
      else tied.add(hosted);
    }
  }
}
