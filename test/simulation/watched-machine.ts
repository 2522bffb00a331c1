import type { GroupPlace, OpenLoan, StateMachine } from '../../ts/storage/index.js';
import type { StorageWatch } from './storage-watch.js';

/** Wraps the state machine to wake the simulated disk whenever a call queues background work. */
export class WatchedMachine implements StateMachine {
  readonly #inner: StateMachine;
  readonly #watch: StorageWatch;

  constructor(inner: StateMachine, watch: StorageWatch) {
    this.#inner = inner;
    this.#watch = watch;
  }

  cluster(group: number): string {
    return this.#inner.cluster(group);
  }

  place(group: number): GroupPlace | null {
    return this.#inner.place(group);
  }

  evaluate(group: number, to: number): boolean {
    const done = this.#inner.evaluate(group, to);
    if (!done) this.#watch.busy();
    return done;
  }

  write(): void {
    this.#inner.write();
  }

  apply(group: number, to: number, wantResults: boolean, isUrgent: boolean): boolean {
    const done = this.#inner.apply(group, to, wantResults, isUrgent);
    if (!done) this.#watch.busy();
    return done;
  }

  results(out: Uint8Array, outStart: number): number {
    return this.#inner.results(out, outStart);
  }

  read(...args: Parameters<StateMachine['read']>): number {
    const bytes = this.#inner.read(...args);
    this.#watch.busy();
    return bytes;
  }

  scan(group: number, tag: number, slab: Uint8Array, start: number, end: number): void {
    this.#inner.scan(group, tag, slab, start, end);
    this.#watch.busy();
  }

  changes(group: number, tag: number, request: Uint8Array): void {
    this.#inner.changes(group, tag, request);
    this.#watch.busy();
  }

  expired(group: number, tag: number): void {
    this.#inner.expired(group, tag);
    this.#watch.busy();
  }

  loans(group: number): OpenLoan[] {
    return this.#inner.loans(group);
  }

  weigh(group: number, tag: number, first: Uint8Array, bytes: number): void {
    this.#inner.weigh(group, tag, first, bytes);
    this.#watch.busy();
  }

  dueAt(group: number): number {
    return this.#inner.dueAt(group);
  }

  pinCut(cut: number, group: number): void {
    this.#inner.pinCut(cut, group);
  }

  closeCut(cut: number): void {
    this.#inner.closeCut(cut);
  }

  closeView(view: number): void {
    this.#inner.closeView(view);
  }

  peek(group: number, key: Uint8Array, out: Uint8Array): number {
    return this.#inner.peek(group, key, out);
  }

  evaluated(group: number): number {
    return this.#inner.evaluated(group);
  }

  applied(group: number): number {
    return this.#inner.applied(group);
  }

  revision(group: number): number {
    return this.#inner.revision(group);
  }

  flushed(group: number): number {
    return this.#inner.flushed(group);
  }

  flush(): void {
    this.#inner.flush();
    this.#watch.busy();
  }
}
