// One TCP connection between a client and a replica: in order, and broken without a word at times.
import type { ProcessClock, VirtualTime } from '../../ts/simulation/virtual-clock.js';
import type { Replica } from './replica.js';

export interface WireOptions {
  readonly time: VirtualTime;
  /** One way; ms. */
  readonly latencyMs: () => number;
  /** Does nothing pass between them now? */
  readonly isCut: (client: number, replica: number) => boolean;
  readonly client: number;
  /** Of the client's process. */
  readonly clock: ProcessClock;
  readonly replica: Replica;
}

export abstract class Wire {
  readonly client: number;
  readonly replica: Replica;
  /** For the client. */
  protected over = false;
  protected readonly clock: ProcessClock;
  /** The process that accepted it. */
  protected process: ProcessClock | null = null;
  readonly #o: WireOptions;
  #lost = false;
  #lastThere = 0;
  #lastBack = 0;

  constructor(options: WireOptions) {
    this.#o = options;
    this.client = options.client;
    this.clock = options.clock;
    this.replica = options.replica;
  }

  /** The client learns that nothing comes any more. Once. */
  abstract break(why: string): void;

  /** What met a cut is lost, and with it the connection. */
  noticeLoss(): void {
    if (this.#lost) this.break('reset after a silence');
  }

  /** @param there - whoever runs there now */
  noticeRestart(there: Replica): void {
    if (this.process !== null && this.process !== there.clock) this.back(() => this.break('reset by peer'));
  }

  /** Runs this in the process that listens at the replica now. */
  protected dial(accept: () => void): void {
    this.#there(() => {
      const { node, clock } = this.replica;
      if (node === null || clock === null) {
        this.back(() => this.break('connection refused'));
        return;
      }
      this.process = clock;
      clock.poll(accept);
    });
  }

  /** Runs this in the process that accepted; if that has ended, the connection breaks as soon as another one is up. */
  protected toProcess(run: () => void): void {
    this.#there(() => {
      const { clock, node } = this.replica;
      if (clock === this.process && node !== null) clock?.poll(run);
      else if (node !== null) this.back(() => this.break('reset by peer'));
    });
  }

  /** Runs this in the client's process, while the connection lasts. */
  protected back(run: () => void): void {
    const { time, latencyMs } = this.#o;
    this.#lastBack = Math.max(this.#lastBack, time.now() + latencyMs());
    time.at(this.#lastBack, () =>
      this.#pass(() =>
        this.clock.poll(() => {
          if (!this.over) run();
        }),
      ),
    );
  }

  /** The replica notices that the client has left, through a cut as well: its front asks those who are silent. */
  protected leave(noticed: () => void): void {
    const { time, latencyMs } = this.#o;
    time.at(time.now() + latencyMs(), () => {
      if (this.process !== null && this.process === this.replica.clock) this.process.poll(noticed);
    });
  }

  #there(run: () => void): void {
    const { time, latencyMs } = this.#o;
    this.#lastThere = Math.max(this.#lastThere, time.now() + latencyMs());
    time.at(this.#lastThere, () => this.#pass(run));
  }

  #pass(run: () => void): void {
    if (this.#lost || this.#o.isCut(this.client, this.replica.id)) this.#lost = true;
    else if (!this.over) run();
  }
}
