// The call and return events that the linearizability search (search.ts) has not yet placed in its sequential order. A
// task is one operation to be ordered. A position is an index in the real-time order of the history's events. A task's
// return event is at `effectiveBy`, the position by which it must have taken effect. A write with unknown outcome might
// never take effect, and then has no return event.
import type { Task } from './tasks.js';

/**
 * A doubly linked list of events in real-time order. Task i's call is list node 2i + 1, and its return is node 2i + 2.
 * Node 0 is the head, and -1 marks the end. The methods identify a task by its index in `tasks`.
 */
export class EventList {
  readonly #next: Int32Array;
  readonly #previous: Int32Array;
  readonly #hasReturn: Uint8Array;

  /** At equal positions calls come before returns, so that the operations count as concurrent. */
  constructor(tasks: readonly Task[]) {
    const events: { readonly node: number; readonly position: number; readonly isReturn: boolean }[] = [];
    this.#hasReturn = new Uint8Array(tasks.length);
    for (const [taskIndex, { op, effectiveBy }] of tasks.entries()) {
      events.push({ node: 2 * taskIndex + 1, position: op.call, isReturn: false });
      if (effectiveBy === Number.POSITIVE_INFINITY) continue;
      events.push({ node: 2 * taskIndex + 2, position: effectiveBy, isReturn: true });
      this.#hasReturn[taskIndex] = 1;
    }
    events.sort((a, b) => a.position - b.position || Number(a.isReturn) - Number(b.isReturn));
    this.#next = new Int32Array(2 * tasks.length + 3).fill(-1);
    this.#previous = new Int32Array(2 * tasks.length + 3).fill(-1);
    let last = 0;
    for (const { node } of events) {
      this.#link(last, node);
      last = node;
    }
  }

  /** Returns the task of the first event if that is a call, and -1 otherwise. */
  firstCall(): number {
    return this.#callAt(this.#next[0] ?? -1);
  }

  /**
   * Returns the task whose call directly follows this task's call, or -1 if a return or the end follows. The given task
   * may have just been removed.
   */
  callAfter(taskIndex: number): number {
    return this.#callAt(this.#next[2 * taskIndex + 1] ?? -1);
  }

  /** Returns the tasks whose calls precede the first return. These may be linearized next. */
  window(): number[] {
    const found: number[] = [];
    for (let taskIndex = this.firstCall(); taskIndex >= 0; taskIndex = this.callAfter(taskIndex)) found.push(taskIndex);
    return found;
  }

  /** Returns the task of the first remaining return, or -1 if there is none. */
  firstReturn(): number {
    let node = this.#next[0] ?? -1;
    while (node > 0 && node % 2 === 1) node = this.#next[node] ?? -1;
    return node > 0 ? (node - 2) / 2 : -1;
  }

  /**
   * Removes a task's events. An unlinked node keeps its `next` pointer, which `callAfter` follows. The return is
   * unlinked first, so that the call's pointer cannot lead to it.
   */
  remove(taskIndex: number): void {
    if (this.#hasReturn[taskIndex] === 1) this.#unlink(2 * taskIndex + 2);
    this.#unlink(2 * taskIndex + 1);
  }

  /**
   * Undoes `remove`. Tasks must be restored in the reverse order of their removal, because an unlinked node still
   * points to its former neighbors.
   */
  restore(taskIndex: number): void {
    this.#relink(2 * taskIndex + 1);
    if (this.#hasReturn[taskIndex] === 1) this.#relink(2 * taskIndex + 2);
  }

  #callAt(node: number): number {
    return node > 0 && node % 2 === 1 ? (node - 1) / 2 : -1;
  }

  #link(a: number, b: number): void {
    this.#next[a] = b;
    this.#previous[b] = a;
  }

  #unlink(node: number): void {
    const [previous, next] = [this.#previous[node] ?? 0, this.#next[node] ?? -1];
    this.#next[previous] = next;
    if (next > 0) this.#previous[next] = previous;
  }

  #relink(node: number): void {
    const [previous, next] = [this.#previous[node] ?? 0, this.#next[node] ?? -1];
    this.#next[previous] = node;
    if (next > 0) this.#previous[next] = node;
  }
}
