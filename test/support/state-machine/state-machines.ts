// Example state machines for the tests of `ReplicatedStateMachine`.
import { crc32 } from 'node:zlib';
import type { StateMachine } from '../../../ts/index.js';

export const textOf = (bytes: Uint8Array): string => Buffer.from(bytes).toString();

/** Appends every command to a list. The result of a command is its position in the list. */
export class ListStateMachine implements StateMachine<number, unknown, string[]> {
  items: string[] = [];
  /** The number of commands that this instance has applied. */
  applied = 0;
  /** The number of calls of `restore`. */
  restores = 0;

  apply(commands: readonly Uint8Array[]): number[] {
    this.applied += commands.length;
    return commands.map((command) => this.items.push(textOf(command)) - 1);
  }

  query(): string[] {
    return [...this.items];
  }

  /** Each item becomes one piece of the snapshot. `restore` receives the same pieces, as bytes. */
  snapshot(): Iterable<string> | AsyncIterable<string> {
    return this.items;
  }

  async restore(pieces: AsyncIterable<Uint8Array>): Promise<void> {
    this.restores += 1;
    this.items = [];
    for await (const piece of pieces) this.items.push(textOf(piece));
  }
}

/** Keeps a running CRC-32 of all commands, which depends on their order. */
export class ChecksumStateMachine implements StateMachine<number, unknown, number> {
  sum = 0;

  apply(commands: readonly Uint8Array[]): number[] {
    return commands.map((command) => {
      this.sum = crc32(command, this.sum);
      return this.sum;
    });
  }

  query(): number {
    return this.sum;
  }

  /** The snapshot is padded with spaces, so that a simulated node needs several messages to send it. */
  *snapshot(): Iterable<string> {
    yield String(this.sum).padEnd(3_000);
  }

  async restore(pieces: AsyncIterable<Uint8Array>): Promise<void> {
    for await (const piece of pieces) this.sum = Number(textOf(piece));
  }
}

/** Returns a promise together with the function that resolves it. */
export function createGate(): { opened: Promise<void>; open: () => void } {
  let open = (): void => undefined;
  const opened = new Promise<void>((resolve) => {
    open = resolve;
  });
  return { opened, open };
}
