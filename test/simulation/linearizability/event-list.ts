// The call and return events that the search has not linearized yet.
import type { Task } from './tasks.js';

/** A doubly linked list of events in real-time order. Task i's call is node 2i + 1, and its return is node 2i + 2. */
export class EventList {
  readonly #after: Int32Array;
  readonly #before: Int32Array;
  readonly #returns: Uint8Array;

  /** At equal positions calls come before returns, so that the operations count as concurrent. */
  constructor(tasks: readonly Task[]) {
    const events: { readonly node: number; readonly place: number; readonly isReturn: boolean }[] = [];
    this.#returns = new Uint8Array(tasks.length);
    for (const [at, { op, until }] of tasks.entries()) {
      events.push({ node: 2 * at + 1, place: op.call, isReturn: false });
      if (until === Number.POSITIVE_INFINITY) continue;
      events.push({ node: 2 * at + 2, place: until, isReturn: true });
      this.#returns[at] = 1;
    }
    events.sort((a, b) => a.place - b.place || Number(a.isReturn) - Number(b.isReturn));
    this.#after = new Int32Array(2 * tasks.length + 3).fill(-1);
    this.#before = new Int32Array(2 * tasks.length + 3).fill(-1);
    let last = 0;
    for (const { node } of events) {
      this.#link(last, node);
      last = node;
    }
  }

  /** Returns the task of the first event if that is a call, and -1 otherwise. */
  firstCall(): number {
    return this.#callAt(this.#after[0] ?? -1);
  }

  /**
   * Returns the task whose call directly follows this task's call, or -1 if a return or the end follows. The given task
   * may have just been removed.
   */
  callAfter(at: number): number {
    return this.#callAt(this.#after[2 * at + 1] ?? -1);
  }

  /** Returns the tasks whose calls precede the first return. These may be linearized next. */
  window(): number[] {
    const found: number[] = [];
    for (let at = this.firstCall(); at >= 0; at = this.callAfter(at)) found.push(at);
    return found;
  }

  /** Returns the task of the first remaining return, or -1 if there is none. */
  firstReturn(): number {
    let node = this.#after[0] ?? -1;
    while (node > 0 && node % 2 === 1) node = this.#after[node] ?? -1;
    return node > 0 ? (node - 2) / 2 : -1;
  }

  /** Removes a task's events. The return is unlinked first, so that the call still points to a node in the list. */
  takeOut(at: number): void {
    if (this.#returns[at] === 1) this.#unlink(2 * at + 2);
    this.#unlink(2 * at + 1);
  }

  /** Undoes `remove`. Must be called in reverse order, because removed nodes keep their former neighbors. */
  putBack(at: number): void {
    this.#relink(2 * at + 1);
    if (this.#returns[at] === 1) this.#relink(2 * at + 2);
  }

  #callAt(node: number): number {
    return node > 0 && node % 2 === 1 ? (node - 1) / 2 : -1;
  }

  #link(a: number, b: number): void {
    this.#after[a] = b;
    this.#before[b] = a;
  }

  #unlink(node: number): void {
    const [before, after] = [this.#before[node] ?? 0, this.#after[node] ?? -1];
    this.#after[before] = after;
    if (after > 0) this.#before[after] = before;
  }

  #relink(node: number): void {
    const [before, after] = [this.#before[node] ?? 0, this.#after[node] ?? -1];
    this.#after[before] = node;
    if (after > 0) this.#before[after] = node;
  }
}
