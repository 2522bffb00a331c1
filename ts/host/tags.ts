import { NumberMap } from '../base/number-map.js';

/** Takes an answer of the storage: `status` 0 or the wire number of an error, then bytes [start, end), valid during the call. */
export type AnswerHandler = (status: number, bytes: Uint8Array, start: number, end: number) => void;

/** Names of questions under way: what the storage repeats in its answers. */
export class Tags {
  readonly #handlers = new NumberMap<AnswerHandler>();
  #next = 1;

  get count(): number {
    return this.#handlers.size;
  }

  take(handler: AnswerHandler): number {
    while (this.#handlers.has(this.#next)) this.#advance();
    const tag = this.#next;
    this.#advance();
    this.#handlers.add(tag, handler);
    return tag;
  }

  /** The handler of `tag`, which is free again. */
  release(tag: number): AnswerHandler | undefined {
    return this.#handlers.remove(tag);
  }

  /** Nothing more will be answered: tells everybody who asked, with the wire number of an error and what it says. */
  abandon(status: number, message: string): void {
    const text = new TextEncoder().encode(message);
    for (const [tag] of this.#handlers.entries()) this.release(tag)?.(status, text, 0, text.length);
  }

  #advance(): void {
    this.#next = this.#next === 0xffff_ffff ? 1 : this.#next + 1;
  }
}
