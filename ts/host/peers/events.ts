import { EraftError } from '../../base/errors.js';
import { decodeGroupWords, type GroupWord } from '../../proto/group-words.js';
import { PEER_FRAME } from '../../proto/peer-frames.js';
import type { PeerHello } from '../../proto/peer-hello.js';
import { decodeSnapshotFrame } from '../../proto/snapshot-frames.js';
import type { Guest, NetworkHost } from '../../transport/network.js';
import type { Refusal, Trouble } from '../../transport/trouble.js';
import type { Groups } from '../groups.js';
import type { Host } from '../host.js';
import type { Hosted, Shared } from '../hosted.js';
import type { Admission } from '../members/admission.js';
import type { RestWord } from '../shards/rest.js';
import type { HostService } from '../surroundings.js';
import { PeerMessages } from './messages.js';

export interface PeerEventsOptions<W> extends Shared<W> {
  readonly admission: Admission;
  /** This node's replica of the meta group. */
  readonly first: Hosted<W>;
  readonly groups: Groups<W>;
  readonly service: HostService<W>;
}

/**
 * Implements the network's callbacks: routes handshakes, connection changes and frames to the components that handle
 * them.
 */
export class PeerEvents<W> implements NetworkHost {
  readonly host: Host<W>;
  readonly #o: PeerEventsOptions<W>;
  readonly #messages: PeerMessages<W>;

  constructor(host: Host<W>, options: PeerEventsOptions<W>) {
    this.host = host;
    this.#o = options;
    const { id, groups, first, admission, visit, fail } = options;
    const { residents, rest } = groups;
    this.#messages = new PeerMessages({
      id,
      find: (group) => groups.find(group),
      onUnknown: (from, group, message) => residents.onUnknown(from, group, message),
      admits: (hosted, message) => residents.admits(hosted, message),
      takesPart: () => admission.takesPart,
      onMessage: (hosted, message) => {
        if (hosted === first) admission.repair.onMessage(message);
        rest.onMessage(hosted, message);
        visit(hosted);
      },
      fail,
    });
  }

  hello(to: number): PeerHello {
    return this.#o.admission.hello(to);
  }

  judge(theirs: PeerHello, dialled: number | null): Refusal | null {
    const why = this.#o.first.objectionToTerm(theirs.term);
    if (why === null) return this.#o.admission.judge(theirs, dialled);
    return { code: 'ERAFT_BAD_REQUEST', about: 0, why, told: why };
  }

  onHello(theirs: PeerHello): void {
    const { admission, groups, fail } = this.#o;
    try {
      admission.onHello(theirs);
      if (theirs.damaged) for (const hosted of groups.all) hosted.onForgot(theirs.replica);
    } catch (error) {
      fail(error);
    }
    groups.reach.flaps.onHello(theirs.replica, theirs.boot);
    groups.touchAll();
  }

  onConnected(node: number, connected: boolean): void {
    const { id: replica, admission, groups, service, logger } = this.#o;
    logger.info(connected ? 'peer connected' : 'peer disconnected', { replica, peer: node });
    // Must come first: a replica forgets its leader when it is notified of the disconnection.
    groups.rest.onConnected(node);
    if (connected) {
      this.#o.laggards.count(groups.rest.awake);
      groups.atlas.onFound(node);
      groups.comparisons.onConnected(node);
    } else {
      groups.atlas.onLost(node);
      groups.reach.flaps.onLost(node, this.#o.clock.now());
      for (const hosted of groups.all) hosted.onDisconnected(node);
    }
    admission.book.onConnected(node, connected);
    service.onConnected(node, connected);
    groups.touchAll();
  }

  onTrouble(node: number, trouble: Trouble | null): void {
    this.#o.admission.onTrouble(node, trouble);
  }

  onListening(problem: string): void {
    this.#o.admission.onListening(problem);
  }

  onGuest(frame: Uint8Array, guest: Guest): void {
    this.#o.service.onGuest(frame, guest);
    this.host.wake();
  }

  onFrame(from: number, kind: number, head: Uint8Array, tail: Uint8Array): void {
    const { service, groups, fail } = this.#o;
    if (this.host.isStopped) return;
    groups.rest.heard(from);
    try {
      if (kind === PEER_FRAME.raft) this.#messages.take(from, head, tail);
      else if (kind === PEER_FRAME.groupWords) this.#onWords(from, head);
      else if (kind >= PEER_FRAME.snapshotOffer) this.#onSnapshotFrame(from, kind, head, tail);
      else service.onForward(from, kind, head, tail);
    } catch (error) {
      // The local storage engine has failed since the last turn. That is no reason to close the peer's connection.
      if (!EraftError.is(error) || error.code !== 'ERAFT_FAILED') throw error;
      fail(error);
    }
    this.host.wake();
  }

  #onWords(from: number, head: Uint8Array): void {
    const { takesPart } = this.#o.admission;
    const { residents, census, comparisons, reach } = this.#o.groups;
    for (const word of decodeGroupWords(head)) {
      // A node under log repair still accepts requests, so it needs shard descriptors even though it does not
      // participate.
      if (word.what === 'shard') census.onWord(word);
      else if (word.what === 'known') comparisons.onWord(from, word.sums);
      else if (word.what === 'misses' || word.what === 'unheard') reach.onWord(from, word, this.#o.clock.now());
      else if (!takesPart) continue;
      else if (word.what === 'rest' || word.what === 'rests' || word.what === 'woken') this.#onRest(from, word);
      else if (word.what === 'split' || word.what === 'place' || word.what === 'lead') this.#onOrder(from, word);
      else residents.onWord(from, word);
      if (word.what === 'lost') this.#onOrder(from, word);
    }
  }

  #onOrder(from: number, word: GroupWord): void {
    const { groups } = this.#o;
    if (!groups.orders.take(word)) groups.census.remind(from, word.group);
  }

  #onRest(from: number, word: RestWord): void {
    const { groups } = this.#o;
    const hosted = groups.find(word.group);
    if (hosted !== undefined) groups.rest.onWord(from, word, hosted);
  }

  #onSnapshotFrame(from: number, kind: number, head: Uint8Array, tail: Uint8Array): void {
    const frame = decodeSnapshotFrame(kind, head);
    const { groups } = this.#o;
    const hosted = groups.find(frame.group);
    if (hosted === undefined || !this.#o.admission.takesPart) return;
    hosted.snapshots.onFrame(from, frame, tail);
    groups.rest.wake(hosted);
    this.#o.join(hosted);
  }
}
