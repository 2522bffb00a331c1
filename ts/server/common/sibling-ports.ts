import type { MessagePort } from 'node:worker_threads';

/** Connects a listener thread to the node's other listener threads. */
export interface SiblingPorts {
  /** The number of this thread, from 0. */
  readonly thread: number;
  readonly ports: readonly MessagePort[];
  /** Its only element counts the updates of all threads. */
  readonly updateCount: Int32Array;
}
