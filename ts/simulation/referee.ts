import { inspect } from 'node:util';
import { type Bytes, copyBytes } from '../base/bytes.js';
import { assertStateMachine, errorMessage, applyChecked, type StateMachine, snapshotChecked } from '../engine/state-machine.js';
import type { Check } from './failure.js';
import { ID_BYTES } from './options.js';
import { abridged, digestOf, shown } from './shown.js';
import type { World } from './world.js';

/** An instance of the application's state machine, with the history that the oracle tracks for it. */
export interface Subject {
  readonly name: string;
  readonly machine: StateMachine;
  /** The number of commands that its state includes. */
  count: number;
  isRestored: boolean;
}

/** The command ids and formatted results of one batch on the reference machine. */
interface Step {
  readonly ids: string;
  readonly results: readonly string[];
}

/**
 * Checks every replica against a reference instance of the state machine. The reference applies each batch when the
 * first replica does, and is never restored from a snapshot.
 */
export class Referee {
  readonly #world: World;
  readonly #model: Subject;
  /** This map and `#states` are keyed by the number of commands applied so far. */
  readonly #steps = new Map<number, Step>();
  readonly #states = new Map<number, string>();
  readonly #fates = new Map<number, 'applied' | 'refused'>();

  constructor(world: World) {
    this.#world = world;
    this.#model = this.subject('a machine');
  }

  /** The number of commands that the most advanced replica has applied. */
  get count(): number {
    return this.#model.count;
  }

  subject(name: string): Subject {
    const machine = this.#world.settings.stateMachine();
    assertStateMachine(machine);
    if (machine === this.#model?.machine) throw new TypeError('stateMachine must return a new instance on every call');
    return { name, machine, count: 0, isRestored: false };
  }

  /**
   * Records that a command was applied, or was reported as not applied. A second outcome for the same command fails the
   * run.
   */
  decide(id: number, fate: 'applied' | 'refused'): void {
    const before = this.#fates.get(id);
    if (before !== undefined) this.#world.fail('consistency', `command ${id} was ${before}, and then ${fate}`);
    this.#fates.set(id, fate);
  }

  /**
   * Applies a batch of id-prefixed commands to `subject`, and compares the results with the reference. Returns the ids.
   */
  apply(subject: Subject, batch: readonly Uint8Array[]): number[] {
    const ids = batch.map((command) => Buffer.from(command).readUInt32LE());
    const commands = batch.map((command) => command.subarray(ID_BYTES));
    if (subject.count === this.count) {
      for (const id of ids) this.decide(id, 'applied');
      this.#steps.set(subject.count, { ids: ids.join(), results: this.#step(this.#model, commands) });
      this.examine(this.#model);
    }
    const step = this.#steps.get(subject.count);
    if (step?.ids !== ids.join())
      this.#world.fail('consistency', `${subject.name} received commands ${ids}, but other replicas received ${step?.ids}`);
    for (const [i, result] of this.#step(subject, commands).entries()) {
      if (result !== step.results[i])
        this.#differs(subject, `result for ${textOf(commands[i])}`, result, step.results[i]);
    }
    this.examine(subject);
    return ids;
  }

  /** Checks the invariant, and compares the state with the reference's state after the same number of commands. */
  examine(subject: Subject): void {
    const { invariant, state } = this.#world.settings;
    const { name, machine, count } = subject;
    try {
      const verdict: unknown = invariant?.(machine);
      if (verdict === false) throw new Error('it returned false');
      if (verdict instanceof Promise) {
        verdict.catch(() => undefined);
        throw new Error('it returned a promise, but must be synchronous');
      }
    } catch (cause) {
      const what = `${name} violates the invariant after ${count} commands: ${errorMessage(cause)}`;
      this.#world.fail(subject.isRestored ? 'snapshot' : 'invariant', what, cause);
    }
    if (state === undefined) return;
    const found = shown(this.#call(subject, 'state', () => state(machine)));
    if (subject === this.#model) this.#states.set(count, abridged(found));
    else if (abridged(found) !== this.#states.get(count))
      this.#differs(subject, 'state', abridged(found), this.#states.get(count));
  }

  ask(subject: Subject, question: unknown): void {
    const found = answerOf(subject, question);
    if (subject.count !== this.count) return;
    const expected = answerOf(this.#model, question);
    if (found !== expected) this.#differs(subject, `result for query ${shown(question)}`, found, expected);
  }

  async restore(subject: Subject, pieces: AsyncIterable<Uint8Array>): Promise<void> {
    subject.isRestored = true;
    await subject.machine.restore(pieces);
  }

  /** Checks that all replicas end in the reference's state, and that `restore` fully replaces any existing state. */
  async conclude(subjects: readonly Subject[]): Promise<void> {
    for (const subject of subjects) {
      if (subject.count !== this.count)
        this.#world.fail('consistency', `${subject.name} applied only ${subject.count} of ${this.count} commands`);
      await this.#compare(subject, this.#model);
    }
    const spare = this.subject('a machine');
    for (const source of [this.#model, this.subject('a new machine')]) {
      const pieces = streamOf(await this.#piecesOf(source));
      await this.restore(spare, pieces).catch((cause: unknown) => this.threw('snapshot', 'restore', cause));
      spare.count = source.count;
      await this.#compare(spare, source);
    }
  }

  threw(check: Check, call: string, cause: unknown): never {
    this.#world.fail(check, `${call} threw: ${errorMessage(cause)}`, cause);
  }

  async #compare(subject: Subject, other: Subject): Promise<void> {
    const [found, expected] = [await this.#stateOf(subject), await this.#stateOf(other)];
    if (found !== expected) this.#differs(subject, 'state', found, expected);
  }

  async #stateOf(subject: Subject): Promise<string> {
    const { state } = this.#world.settings;
    if (state !== undefined) return shown(state(subject.machine));
    const bytes = Buffer.concat(await this.#piecesOf(subject));
    return `a snapshot of ${bytes.length} bytes, ${digestOf(bytes)}: ${textOf(bytes)}`;
  }

  async #piecesOf({ machine }: Subject): Promise<Uint8Array[]> {
    const pieces: Uint8Array[] = [];
    try {
      for await (const piece of snapshotChecked(machine)) pieces.push(copyBytes(piece));
    } catch (cause) {
      this.threw('snapshot', 'snapshot', cause);
    }
    return pieces;
  }

  #step(subject: Subject, commands: readonly Uint8Array[]): string[] {
    subject.count += commands.length;
    const call = `apply([${commands.map(textOf).join(', ')}])`;
    return this.#call(subject, call, () =>
      applyChecked(
        subject.machine,
        commands.map((command) => amid(subject.name, command)),
      ),
    ).map(shown);
  }

  #call<T>({ isRestored }: Subject, call: string, run: () => T): T {
    try {
      return run();
    } catch (cause) {
      this.threw(isRestored ? 'snapshot' : 'threw', call, cause);
    }
  }

  #differs({ name, count, isRestored }: Subject, what: string, found: string, expected = ''): never {
    const hint = isRestored
      ? 'It was restored from a snapshot. Does snapshot write the whole state, and does restore discard the old state?'
      : 'Does apply use a clock, randomness or anything outside its state? Does query or snapshot modify the state?';
    const both = `  found:    ${abridged(found)}\n  expected: ${abridged(expected)}`;
    const text = `after ${count} commands, ${name} has a different ${what}\n${both}\n  ${hint}`;
    this.#world.fail(isRestored ? 'snapshot' : 'determinism', text);
  }
}

/**
 * Runs a query and formats its result. An exception counts as a result, because `query` may throw to reject a query.
 */
function answerOf({ machine }: Subject, question: unknown): string {
  try {
    return shown(machine.query(question));
  } catch (error) {
    return `throws ${errorMessage(error)}`;
  }
}

function textOf(bytes: Bytes = ''): string {
  return inspect(Buffer.from(bytes.slice(0, 200)).toString('latin1'));
}

async function* streamOf(pieces: readonly Uint8Array[]): AsyncGenerator<Uint8Array> {
  yield* pieces;
}

/**
 * Returns a copy of `command` in the middle of a larger buffer, as in production. The padding differs per replica, so a
 * state machine that ignores `byteOffset` diverges and is detected.
 */
function amid(name: string, command: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(command.length + 16).fill(Buffer.from(name).reduce((sum, byte) => sum + byte, 0));
  bytes.set(command, 7);
  return bytes.subarray(7, 7 + command.length);
}
