import type { MessagePort } from 'node:worker_threads';

/** Connects a listener thread to the node's other listener threads. */
export interface SiblingPorts {
  /** The number of this thread, from 0. */
  readonly thread: number;
  /** One for each other listener thread. */
  readonly ports: readonly MessagePort[];
  /** Its only element counts the `Siblings.update` messages of all threads. While it is unchanged, none is waiting. */
  readonly updateCount: Int32Array;
}
