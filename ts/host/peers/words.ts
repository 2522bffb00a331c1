import type { Clock } from '../../base/clock.js';
import { encodeGroupWords, type GroupWord } from '../../proto/group-words.js';
import type { Network } from '../../transport/network.js';

/** `sendThrottled` sends the same message at most once per interval. */
const AGAIN_MS = 100;

/** Queues outgoing control messages, and sends those of a turn in one batch per node. */
export class Words {
  readonly #network: Network;
  readonly #clock: Clock;
  readonly #waiting = new Map<number, GroupWord[]>();
  readonly #told = new Set<string>();
  #since = 0;

  constructor(network: Network, clock: Clock) {
    this.#network = network;
    this.#clock = clock;
  }

  tell(node: number, word: GroupWord): void {
    const words = this.#waiting.get(node);
    if (words === undefined) this.#waiting.set(node, [word]);
    else words.push(word);
  }

  /** Makes sure that `node` receives a frame in this turn, even an empty one, as a sign of liveness. */
  greet(node: number): void {
    if (!this.#waiting.has(node)) this.#waiting.set(node, []);
  }

  /** Like `send`, but skips the message if one of the same kind and group was recently sent to that node. */
  remind(node: number, word: GroupWord): void {
    const now = this.#clock.now();
    if (now - this.#since > AGAIN_MS) {
      this.#told.clear();
      this.#since = now;
    }
    const name = `${node} ${word.what} ${word.group}`;
    if (this.#told.has(name)) return;
    this.#told.add(name);
    this.tell(node, word);
  }

  /**
   * Passes the queued messages to the network, and returns whether there were any. Delivery is not guaranteed: senders
   * repeat their messages, and `AntiEntropy` repairs missed descriptors.
   */
  flush(): boolean {
    if (this.#waiting.size === 0) return false;
    for (const [node, words] of this.#waiting) {
      for (const frame of encodeGroupWords(words)) this.#network.send(node, frame, []);
    }
    this.#waiting.clear();
    return true;
  }
}
