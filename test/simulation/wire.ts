// A simulated TCP connection between a client and a node. It delivers in order, and can break silently.
import type { ProcessClock, VirtualTime } from '../../ts/simulation/virtual-clock.js';
import type { Replica } from './replica.js';

export interface WireOptions {
  readonly time: VirtualTime;
  /** Draws a one-way latency. */
  readonly latencyMs: () => number;
  /** Returns whether the client is currently partitioned from the node. */
  readonly isCut: (client: number, replica: number) => boolean;
  readonly client: number;
  /** The clock of the client's process. */
  readonly clock: ProcessClock;
  readonly replica: Replica;
}

export abstract class Wire {
  readonly client: number;
  readonly replica: Replica;
  /** Whether the client's side is closed. */
  protected over = false;
  protected readonly clock: ProcessClock;
  /** The clock of the process that accepted the connection. It also identifies that process. */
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

  /** Notifies the client that the connection is broken. Has no effect after the first call. */
  abstract break(why: string): void;

  /** Breaks the connection if a partition dropped any of its data. */
  noticeLoss(): void {
    if (this.#lost) this.break('connection timed out');
  }

  /**
   * Breaks the connection if the process that accepted it is not that of `currentNode`, which now runs on the machine.
   */
  noticeRestart(there: Replica): void {
    if (this.process !== null && this.process !== there.clock) this.back(() => this.break('reset by peer'));
  }

  /** Connects to the node, and runs `accept` in its current process. Breaks the connection if the node is down. */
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

  /**
   * Runs `run` in the process that accepted the connection. If another process has replaced it, the connection breaks.
   */
  protected toProcess(run: () => void): void {
    this.#there(() => {
      const { clock, node } = this.replica;
      if (clock === this.process && node !== null) clock?.poll(run);
      else if (node !== null) this.back(() => this.break('reset by peer'));
    });
  }

  /** Runs `run` in the client's process, unless the connection is closed by then. */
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

  /**
   * Runs `run` in the server's process, even across a partition, because a real server detects dead clients with pings.
   */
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
