// A test client modelled on the "clerk" of MIT's distributed systems course 6.824. It runs one operation at a time, and
// retries on each node in rotation until it gets a response. It uses only what docs/internals/protocol.md specifies:
// all attempts of a write share a session and a sequence number, so the write is applied once.
import assert from 'node:assert/strict';
import type { Requester } from '../../../ts/kv/requester.js';
import { encodeRegisterFrame, stampSession } from '../../../ts/proto/command-batch.js';
import { BATCH_STATUS } from '../../../ts/proto/result-batch.js';
import {
  appendFrame,
  type DecodedResponse,
  decodeResponse,
  putFrame,
  readFrame,
  SESSION_SECRET,
} from '../simulated/frames.js';
import type { RaftHarness } from '../simulated/raft-harness.js';

export type Operation =
  | { readonly op: 'put' | 'append'; readonly key: string; readonly value: string }
  | { readonly op: 'get'; readonly key: string };

interface PendingRequest {
  readonly encodeFrame: () => Buffer;
  /**
   * The request id of the first attempt. Each attempt uses the next id, so responses with a lower id belong to earlier
   * requests.
   */
  readonly firstAttempt: number;
  readonly onResponse: (response: DecodedResponse) => void;
}

const ATTEMPT_TIMEOUT_MS = 500;
const RETRY_DELAY_MS = 10;
const REQUEST_ID_OFFSET = 8; // Byte offset in the frame header.

export class Clerk implements Requester {
  /** Tells the node that this client is still connected, so that it sends responses. */
  alive = true;
  readonly #harness: RaftHarness;
  readonly #nodeIds: readonly number[];
  #nodeIndex: number;
  #sessionId = 0; // Zero until the first write registers a session.
  #sequence = 0;
  #lastAttempt = 0;
  #pending: PendingRequest | null = null;

  /** @param nodeIds - The ids of the nodes that this client can reach. */
  constructor(harness: RaftHarness, nodeIds: readonly number[] = harness.ids) {
    this.#harness = harness;
    this.#nodeIds = nodeIds;
    this.#nodeIndex = harness.randomInt(nodeIds.length);
  }

  /**
   * Starts an operation. `onDone` is called once, with the value for a get, or with an empty string for a write or a
   * missing key.
   */
  submit(operation: Operation, onDone: (value: string) => void): void {
    if (operation.op !== 'get' && this.#sessionId === 0) {
      const onRegistered = (response: DecodedResponse): void => {
        // A session's id is the revision of the command that registered it.
        this.#sessionId = response.kind === 'written' ? response.revision : 0;
        this.submit(operation, onDone);
      };
      this.#start(() => encodeRegisterFrame(SESSION_SECRET), onRegistered);
      return;
    }
    const sequence = operation.op === 'get' ? 0 : ++this.#sequence;
    this.#start(
      () => this.#encode(operation, sequence),
      (response) => {
        if (response.kind === 'written') assert.equal(response.status, BATCH_STATUS.applied);
        onDone(response.kind === 'values' ? (response.values[0] ?? '') : '');
      },
    );
  }

  /** Runs an operation, and advances virtual time until it completes. */
  call(operation: Operation, timeoutMs = 30_000): string {
    let result: string | null = null;
    this.submit(operation, (value) => {
      result = value;
    });
    this.#harness.runUntil(() => result !== null, `the response to ${operation.op} ${operation.key}`, timeoutMs);
    return result ?? '';
  }

  #encode(operation: Operation, sequence: number): Buffer {
    const options = { deadlineMs: ATTEMPT_TIMEOUT_MS };
    if (operation.op === 'get') return readFrame([operation.key], options);
    const frame =
      operation.op === 'put' ? putFrame([operation], options) : appendFrame(operation.key, operation.value, options);
    // The last argument acknowledges all earlier writes, so the node may discard their stored results.
    stampSession(frame, { id: this.#sessionId, secret: SESSION_SECRET }, sequence, sequence - 1);
    return frame;
  }

  #start(encodeFrame: () => Buffer, onResponse: (response: DecodedResponse) => void): void {
    this.#pending = { encodeFrame, onResponse, firstAttempt: this.#lastAttempt + 1 };
    this.#send();
  }

  #send(): void {
    const attempt = ++this.#lastAttempt;
    const nodeId = this.#nodeIds[this.#nodeIndex % this.#nodeIds.length] ?? 0;
    const frame = this.#pending?.encodeFrame();
    if (frame === undefined) return;
    frame.writeUInt32LE(attempt, REQUEST_ID_OFFSET);
    this.#transmit(() => {
      if (this.#harness.isUp(nodeId)) this.#harness.sim.kvNode(nodeId).service.handle(frame, this);
    });
    this.#schedule(ATTEMPT_TIMEOUT_MS, () => this.#retry(attempt));
  }

  /** Retries on the next node, unless the request has completed or a later attempt was already sent. */
  #retry(attempt: number): void {
    if (this.#pending === null || attempt !== this.#lastAttempt) return;
    this.#nodeIndex++;
    this.#send();
  }

  // A node calls this to deliver a response (see `Requester`).

  reply(frame: Uint8Array): void {
    const attempt = new DataView(frame.buffer, frame.byteOffset).getUint32(REQUEST_ID_OFFSET, true);
    const response = decodeResponse(frame);
    // Request id 0 marks an unsolicited frame, such as a leader hint.
    if (attempt !== 0) this.#transmit(() => this.#onResponse(attempt, response));
  }

  #onResponse(attempt: number, response: DecodedResponse): void {
    const pending = this.#pending;
    if (pending === null || attempt < pending.firstAttempt) return;
    if (response.kind === 'error') {
      this.#schedule(RETRY_DELAY_MS, () => this.#retry(attempt));
      return;
    }
    this.#pending = null;
    pending.onResponse(response);
  }

  /**
   * Simulates the network between client and node, with a latency of 0.2 ms. An unreliable network adds up to 26 ms and
   * drops 10% of the messages.
   */
  #transmit(deliver: () => void): void {
    if (this.#harness.unreliable && this.#harness.randomBool(0.1)) return;
    this.#schedule(0.2 + (this.#harness.unreliable ? this.#harness.randomInt(27) : 0), deliver);
  }

  #schedule(ms: number, callback: () => void): void {
    this.#harness.sim.time.at(this.#harness.now + ms, callback);
  }
}
