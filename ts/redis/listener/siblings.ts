// Connects the Redis listeners on the threads of one node, so that their clients see one server. Each thread defines
// the same queries and updates, and then calls `start`.
//
// SAFETY: a command sees every update that a sibling made before it sent the reply that preceded the command.
// Why:    the update is in this thread's port, and is counted in shared memory, before that reply is sent. A connection
//         calls `receiveUpdates` whenever its socket delivers input.
// Tested: test/integration/server/listener-threads.test.ts
import { type MessagePort, receiveMessageOnPort } from 'node:worker_threads';
import { errorMessage } from '../../base/errors.js';
import { nextTick } from '../../base/timers.js';
import type { SiblingPorts } from '../../server/common/sibling-ports.js';

type Operation = (...args: never[]) => unknown;
type Question = readonly [id: number, name: string, args: readonly unknown[]];
type Answer = readonly [id: number, value: unknown, failure?: string];

interface Message {
  readonly update?: readonly [name: string, args: readonly unknown[]];
  readonly questions?: Question[];
  readonly answers?: Answer[];
}

interface Sibling {
  readonly port: MessagePort;
  /** Resolves the questions that the sibling has not answered yet. */
  readonly unanswered: Map<number, (value: unknown) => void>;
  /** The questions and answers that a pending `nextTick` callback will send as one message. */
  outbox: Required<Omit<Message, 'update'>> | undefined;
}

export class Siblings {
  readonly thread: number;
  readonly #siblings: Set<Sibling>;
  readonly #updateCount: Int32Array;
  readonly #operations = new Map<string, Operation>();
  #seenUpdateCount = 0;
  #lastQuestionId = 0;

  constructor({ thread, ports, updateCount }: SiblingPorts = { thread: 0, ports: [], updateCount: new Int32Array(1) }) {
    this.thread = thread;
    this.#siblings = new Set(ports.map((port) => ({ port, unanswered: new Map(), outbox: undefined })));
    this.#updateCount = updateCount;
  }

  get count(): number {
    return this.#siblings.size;
  }

  /** Returns a function that runs `answer` on every open thread, this one first. It omits undefined results. */
  query<Args extends unknown[], T>(name: string, answer: (...args: Args) => T | Promise<T>) {
    this.#operations.set(name, answer as unknown as Operation);
    return async (...args: Args): Promise<NonNullable<T>[]> => {
      const answers = [answer(...args), ...[...this.#siblings].map((sibling) => this.#ask(sibling, name, args))];
      return (await Promise.all(answers)).filter((value) => value !== undefined) as NonNullable<T>[];
    };
  }

  /** Returns a function to call once. It resolves with the values of all threads, when each has called it or closed. */
  rendezvous(name: string): (value: number) => Promise<number[]> {
    let arrive: (value: number) => void;
    const arrived = new Promise<number>((resolve) => {
      arrive = resolve;
    });
    const query = this.query(name, () => arrived);
    return (value) => {
      arrive(value);
      return query();
    };
  }

  /** Returns a function that makes the siblings run `apply`. The updates of different threads have no order. */
  update<Args extends unknown[]>(name: string, apply: (...args: Args) => void): (...args: Args) => void {
    this.#operations.set(name, apply as unknown as Operation);
    return (...args) => {
      for (const { port } of this.#siblings) port.postMessage({ update: [name, args] } satisfies Message);
      Atomics.add(this.#updateCount, 0, 1);
    };
  }

  /** Applies the updates that the siblings have made so far, without waiting for the event loop to deliver them. */
  receiveUpdates(): void {
    const count = Atomics.load(this.#updateCount, 0);
    if (count === this.#seenUpdateCount) return;
    this.#seenUpdateCount = count;
    for (const sibling of this.#siblings) {
      const receive = () => receiveMessageOnPort(sibling.port);
      for (let next = receive(); next !== undefined; next = receive()) this.#onMessage(sibling, next.message);
    }
  }

  start(): void {
    for (const sibling of this.#siblings) {
      sibling.port.on('message', (message) => this.#onMessage(sibling, message));
      sibling.port.once('close', () => {
        this.#siblings.delete(sibling);
        for (const resolve of sibling.unanswered.values()) resolve(undefined);
      });
    }
  }

  close(): void {
    for (const { port } of this.#siblings) port.close();
  }

  #ask(sibling: Sibling, name: string, args: readonly unknown[]): Promise<unknown> {
    const id = ++this.#lastQuestionId;
    this.#outboxOf(sibling).questions.push([id, name, args]);
    return new Promise((resolve) => sibling.unanswered.set(id, resolve));
  }

  #outboxOf(sibling: Sibling): NonNullable<Sibling['outbox']> {
    if (sibling.outbox !== undefined) return sibling.outbox;
    sibling.outbox = { questions: [], answers: [] };
    nextTick(() => {
      sibling.port.postMessage(sibling.outbox);
      sibling.outbox = undefined;
    });
    return sibling.outbox;
  }

  #onMessage(sibling: Sibling, { update, questions = [], answers = [] }: Message): void {
    const run = (name: string, args: readonly unknown[]): unknown => this.#operations.get(name)?.(...(args as never[]));
    if (update !== undefined) run(...update);
    // A query may close connections, so it runs in a microtask: a connection may be calling `receiveUpdates` now.
    for (const [id, name, args] of questions)
      void Promise.resolve()
        .then(() => run(name, args))
        .then(
          (value) => this.#outboxOf(sibling).answers.push([id, value]),
          (error) => this.#outboxOf(sibling).answers.push([id, undefined, errorMessage(error)]),
        );
    for (const [id, value, failure] of answers) {
      sibling.unanswered.get(id)?.(failure === undefined ? value : Promise.reject(new Error(failure)));
      sibling.unanswered.delete(id);
    }
  }
}

/** Adds up the threads' answers to a query for a count. */
export const sum = (numbers: readonly number[]): number => numbers.reduce((total, number) => total + number, 0);
