import type { Clock } from '../../base/clock.js';
import type { GroupWord } from '../../proto/group-words.js';
import { nodeOf } from '../../proto/replica-ids.js';
import type { Message } from '../../raft/messages.js';
import type { Hosted } from '../hosted.js';
import type { Words } from '../peers/words.js';

/** So long has a group nothing to do before it rests. */
const CALM_MS = 1_000;
/** So often its leader asks anew whether all still agree. */
const ASK_MS = 60_000;

export interface RestOptions {
  readonly words: Words;
  readonly clock: Clock;
  readonly electionTimeoutMs: number;
  readonly isConnected: (node: number) => boolean;
}

export type RestWord = GroupWord & { what: 'rest' | 'rests' | 'woken' };

/** What asks more of a follower than an answer. */
const WAKING: ReadonlySet<Message['type']> = new Set(['append', 'snapshot', 'preVote', 'vote', 'timeoutNow']);

interface Calm {
  readonly since: number;
  /** Its log ended there. */
  readonly index: number;
}

interface Asked {
  readonly index: number;
  readonly term: number;
  /** Nodes that have not agreed yet. */
  readonly open: Set<number>;
}

// SAFETY: groups that do not tick.
// Claim:   a group whose leader is gone has another one within an election timeout and an election, as if it had ticked; and nothing
//          rests on this but how soon.
// Why:     A leader whose group has nothing to do, and whose members that can be reached hold and have committed all of its log, tells them
//          that it is going to rest; when they agree, none of them ticks any more. A member takes its leader for alive as long as
//          the leader's node is: that one lets it hear so, whatever else they have to tell each other. Messages of the group, requests
//          that its leader has to answer, and a node that is lost or comes back end the rest. Time that did not pass is held
//          against nobody, as in a process that was paused. Votes, quorums and terms are as ever.
// Rests:   a connection ends with its process (transport), so nobody takes a restarted node for the leader that it was.
// Not:     a leader that gives up its place without telling anybody, and cannot stand again: its followers find that when its
//          question, once a minute, does not come.
// Checked: test/kv/quiet.test.ts
/** Which groups tick, and which rest. */
export class Rest<W> {
  readonly awake = new Set<Hosted<W>>();
  readonly #o: RestOptions;
  readonly #calm = new Map<Hosted<W>, Calm>();
  readonly #asked = new Map<Hosted<W>, Asked>();
  /** Since when all agreed; who has rested the longest comes first. */
  readonly #resting = new Map<Hosted<W>, number>();
  /** Those that rest, by each node that leads them, or that has to hear from here that they are led. */
  readonly #ties = new Map<number, Set<Hosted<W>>>();
  readonly #heardAt = new Map<number, number>();
  #lookedAt = 0;

  constructor(options: RestOptions) {
    this.#o = options;
  }

  get count(): number {
    return this.#resting.size;
  }

  /** A message has come. What tells of nothing new wakes nobody: it may have been on its way when the group went to rest. */
  onMessage(hosted: Hosted<W>, { type }: Message): void {
    const { node, id: group } = hosted.group;
    const isNews = node.role === 'leader' ? type !== 'heartbeatReply' : WAKING.has(type);
    if (!isNews || !this.#resting.has(hosted)) return;
    this.wake(hosted);
    // The candidate may not reach the leader. That one would rest on, and be deposed without knowing it.
    if (type === 'preVote' && node.role === 'follower' && node.leader !== 0)
      this.#o.words.tell(nodeOf(node.leader), { what: 'woken', group });
  }

  /** The group has something to do here. Others that follow a leader need no time to pass for that. */
  onWork(hosted: Hosted<W>): void {
    if (this.#resting.has(hosted) && hosted.group.node.role === 'leader') this.wake(hosted);
  }

  /** It has had a turn, in which a message that woke nobody may have told of something after all. */
  afterTurn(hosted: Hosted<W>): void {
    const { role, leader } = hosted.group.node;
    const isDisturbed = role === 'leader' && this.#resting.has(hosted) && !hosted.isCalm;
    if (leader === 0 || hosted.isUnfit || isDisturbed) this.wake(hosted);
  }

  /** It does not rest from now on. */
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

  /** That node lives. */
  heard(node: number): void {
    this.#heardAt.set(node, this.#o.clock.now());
  }

  /** A node has come or gone: those are awake that are led from there, or lead somebody there. */
  onConnected(node: number): void {
    this.heard(node);
    for (const hosted of [...(this.#ties.get(node) ?? [])]) this.wake(hosted);
  }

  /** At each tick, before those of the groups. @param mayRest - not the group that tells nodes of each other */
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
        hosted.group.demandApply(); // so that it agrees when it is asked again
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
    this.#calm.set(hosted, { since: now, index }); // it is asked again, should somebody not answer
    const others = [...conf.members.keys()].filter((id) => id !== node.id).map(nodeOf);
    const open = new Set(others.filter((other) => this.#o.isConnected(other)));
    const isThere = (id: number): boolean => id === node.id || open.has(nodeOf(id));
    if (node.conf.verdict(isThere) !== 'won') return; // it is going to find that it leads no more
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
