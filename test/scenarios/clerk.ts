// The client of the MIT 6.824 labs, which call it a clerk. It runs one operation at a time, and retries on each node in
// rotation until it gets a response. It uses only what docs/protocol.md specifies: all attempts of a write share a
// session and a sequence number, so the write is applied once.
import assert from 'node:assert/strict';
import type { Requester } from '../../ts/kv/requester.js';
import { encodeRegisterFrame, stampSession } from '../../ts/proto/command-batch.js';
import { BATCH_STATUS } from '../../ts/proto/result-batch.js';
import { type Answer, appendFrame, putFrame, readAnswer, readFrame, SECRET } from '../support/simulated/frames.js';
import type { Lab } from '../support/simulated/lab.js';

export type Task =
  | { readonly op: 'put' | 'append'; readonly key: string; readonly value: string }
  | { readonly op: 'get'; readonly key: string };

interface Busy {
  readonly frame: () => Buffer;
  /** The request id of the first attempt. Responses with a lower id belong to earlier requests. */
  readonly firstCopy: number;
  readonly take: (answer: Answer) => void;
}

const EXECUTE_TIMEOUT_MS = 500;
const PAUSE_MS = 10;
const REQUEST_AT = 8; // Byte offset in the frame header.

export class Clerk implements Requester {
  alive = true;
  readonly #lab: Lab;
  readonly #servers: readonly number[];
  #server: number;
  #session = 0;
  #sequence = 0;
  #copies = 0;
  #busy: Busy | null = null;

  /** @param servers - The ids of the nodes that this client can reach. */
  constructor(lab: Lab, servers: readonly number[] = lab.ids) {
    this.#lab = lab;
    this.#servers = servers;
    this.#server = lab.below(servers.length);
  }

  /**
   * Starts an operation. `onDone` is called once, with the value for a get, or with an empty string for a write or a
   * missing key.
   */
  begin(task: Task, done: (value: string) => void): void {
    if (task.op !== 'get' && this.#session === 0) {
      const registered = (answer: Answer): void => {
        this.#session = answer.kind === 'written' ? answer.revision : 0;
        this.begin(task, done);
      };
      this.#start(() => encodeRegisterFrame(SECRET), registered);
      return;
    }
    const sequence = task.op === 'get' ? 0 : ++this.#sequence;
    this.#start(
      () => this.#frame(task, sequence),
      (answer) => {
        if (answer.kind === 'written') assert.equal(answer.status, BATCH_STATUS.applied);
        done(answer.kind === 'values' ? (answer.values[0] ?? '') : '');
      },
    );
  }

  /** Runs an operation, and advances virtual time until it completes. */
  call(task: Task, ms = 30_000): string {
    let result: string | null = null;
    this.begin(task, (value) => {
      result = value;
    });
    this.#lab.until(() => result !== null, `the response to ${task.op} ${task.key}`, ms);
    return result ?? '';
  }

  #frame(task: Task, sequence: number): Buffer {
    const options = { deadlineMs: EXECUTE_TIMEOUT_MS };
    if (task.op === 'get') return readFrame([task.key], options);
    const frame = task.op === 'put' ? putFrame([task], options) : appendFrame(task.key, task.value, options);
    stampSession(frame, { id: this.#session, secret: SECRET }, sequence, sequence - 1);
    return frame;
  }

  #start(frame: () => Buffer, take: (answer: Answer) => void): void {
    this.#busy = { frame, take, firstCopy: this.#copies + 1 };
    this.#send();
  }

  #send(): void {
    const copy = ++this.#copies;
    const to = this.#servers[this.#server % this.#servers.length] ?? 0;
    const frame = this.#busy?.frame();
    if (frame === undefined) return;
    frame.writeUInt32LE(copy, REQUEST_AT);
    this.#travel(() => {
      if (this.#lab.isUp(to)) this.#lab.sim.node(to).service.handle(frame, this);
    });
    this.#after(EXECUTE_TIMEOUT_MS, () => this.#again(copy));
  }

  /** Retries on the next node, unless the request has completed or a later attempt was already sent. */
  #again(copy: number): void {
    if (this.#busy === null || copy !== this.#copies) return;
    this.#server++;
    this.#send();
  }

  // Implementation of `Requester`.

  reply(frame: Uint8Array): void {
    const copy = new DataView(frame.buffer, frame.byteOffset).getUint32(REQUEST_AT, true);
    const answer = readAnswer(frame);
    if (copy !== 0) this.#travel(() => this.#hear(copy, answer));
  }

  #hear(copy: number, answer: Answer): void {
    const busy = this.#busy;
    if (busy === null || copy < busy.firstCopy) return;
    if (answer.kind === 'error') {
      this.#after(PAUSE_MS, () => this.#again(copy));
      return;
    }
    this.#busy = null;
    busy.take(answer);
  }

  /** Simulates the network between client and node. An unreliable network delays messages and drops 10% of them. */
  #travel(arrive: () => void): void {
    if (this.#lab.unreliable && this.#lab.chance(0.1)) return;
    this.#after(0.2 + (this.#lab.unreliable ? this.#lab.below(27) : 0), arrive);
  }

  #after(ms: number, run: () => void): void {
    this.#lab.sim.time.at(this.#lab.now + ms, run);
  }
}
