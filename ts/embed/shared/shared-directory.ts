// A data directory that several processes have open. The process that gets its lock is the owner and runs the node
// (owner.ts). The others are IPC clients (ipc-client.ts): they send their frames to the owner, and compete for the lock
// when it disconnects.
//
// SAFETY: another process can take over the directory.
// Claim:   no write is lost or applied twice, and watches and locks continue.
// Why:     for the node, a takeover is a restart. For each Store it is a reconnect, after which unanswered requests are
//          resent in their client session, which deduplicates them. Sessions, the history that watches read, and the
//          application's locks are all in the Raft log. Ownership is decided by the directory's file lock, never by a
//          timeout.
// Assumes: the directory still contains the same store. So a new owner never creates one, and a changed cluster id
//          fails the Store.
// Tested:  test/integration/embed/shared.test.ts, test/integration/embed/shared-processes.test.ts
import { EventEmitter } from 'node:events';
import { resolve } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { systemClock } from '../../base/clock.js';
import { EraftError, isErrorCode } from '../../base/errors.js';
import { keepAlive } from '../../base/keep-alive.js';
import { emitSafely } from '../../base/user-callbacks.js';
import { closedError } from '../../client/call.js';
import { CALL_DEFAULTS } from '../../client/key-value-client.js';
import { type FrameService, LocalTransport } from '../../client/local-transport.js';
import { KvNode, type KvNodeOptions } from '../../kv/kv-node.js';
import { PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN } from '../../proto/frame.js';
import {
  INITIAL_STATE,
  type NodeHandle,
  type NodeHandleEvents,
  type ReportName,
  type ReportsByName,
  reportOf,
} from '../node-handle.js';
import type { IpcMessage, OwnerStatus, SerializedError } from './ipc-channel.js';
import { IpcClient } from './ipc-client.js';
import { DirectoryOwner } from './owner.js';
import { connectToSocketFile } from './socket-file.js';
import { startWarmUp } from './warm-up.js';

/** How long `open` waits by default for an owner that is still recovering. */
const OPEN_TIMEOUT_MS = 30_000;
/** The delay between connection attempts is this share of the time without an owner, within `RETRY_DELAY_MS`. */
const RETRY_DELAY_SHARE = 0.05;
const RETRY_DELAY_MS = { min: 4, max: 250 };
/** How long to retry if a port is in use. An exiting owner may release the lock before its ports. */
const PORT_RELEASE_MS = 1_000;

const clock = systemClock({ keepAlive: false });

export class SharedDirectory implements NodeHandle {
  /**
   * Carries the Store's requests. It has no destination until the owner's status is known, and is then attached to the
   * local node or to the IPC client.
   */
  readonly transport = new LocalTransport(undefined);
  readonly events = new EventEmitter<NodeHandleEvents>();
  /** The owner's latest status. `nodeId` is 0 until the first one arrives. */
  state: OwnerStatus = { ...INITIAL_STATE, term: 0, isReady: false };
  readonly #options: KvNodeOptions;
  /** How long `report` waits for the owner's response. */
  readonly #timeoutMs: number;
  readonly #releaseKeepAlive: (() => void) | undefined;
  readonly #ownershipLoop: Promise<void>;
  readonly #stopWarmUp: () => void;
  /** The pending `#waitFor` checks, which run after each state change. */
  readonly #waiters = new Set<() => void>();
  #owner: DirectoryOwner | undefined;
  #ipcClient: IpcClient | undefined;
  /** True while the transport is attached to an owner, which may be this process. */
  #isConnected = false;
  /** The error of the latest attempt to take the lock, if another process held it. */
  #lockError: EraftError | undefined;
  /** The pending requests to the owner. Concurrent callers share them. */
  readonly #reportRequests = new Map<ReportName, { result?: ReportsByName[ReportName] | EraftError }>();
  /** Set once the store has closed or failed. */
  #endReason: EraftError | undefined;
  #closing: Promise<void> | undefined;

  private constructor(options: KvNodeOptions, timeoutMs: number) {
    this.#options = { ...options, dir: resolve(options.dir) };
    this.#timeoutMs = timeoutMs;
    this.#releaseKeepAlive = options.keepAlive === true ? keepAlive() : undefined;
    this.#stopWarmUp = startWarmUp(clock, () => this.#ipcClient !== undefined);
    this.#ownershipLoop = this.#runOwnershipLoop().catch((error: EraftError) => this.#fail(error));
  }

  /**
   * Resolves when this process owns the directory, or has received the owner's status. Throws the errors of
   * `KvNode.open`.
   */
  static async open(options: KvNodeOptions, timeoutMs: number | undefined): Promise<SharedDirectory> {
    const directory = new SharedDirectory(options, timeoutMs ?? CALL_DEFAULTS.timeoutMs);
    try {
      await directory.#waitUntilOpen(timeoutMs ?? OPEN_TIMEOUT_MS);
      // Throw, because no listener for the 'failed' event exists yet.
      if (directory.#endReason !== undefined) throw directory.#endReason;
      return directory;
    } catch (error) {
      await directory.close();
      throw error;
    }
  }

  get node(): KvNode | undefined {
    return this.#isConnected ? this.#owner?.node : undefined;
  }

  async ready(timeoutMs: number | undefined): Promise<void> {
    if (await this.#waitFor(() => this.#isConnected && this.state.isReady, timeoutMs)) return;
    const reason =
      this.node?.service.noLeaderReason ??
      (this.#isConnected ? 'no leader is known' : this.#ownerUnavailableError().message);
    throw new EraftError('ERAFT_UNAVAILABLE', `not ready after ${timeoutMs} ms: ${reason}`);
  }

  async report<Name extends ReportName>(name: Name): Promise<ReportsByName[Name]> {
    if (this.node !== undefined) return await reportOf(this.node, name);
    if (!this.#reportRequests.has(name)) this.#ipcClient?.channel.sendMessage({ kind: 'getReport', name });
    const request = this.#reportRequests.get(name) ?? {};
    this.#reportRequests.set(name, request);
    await this.#waitFor(() => request.result !== undefined || this.node !== undefined, this.#timeoutMs);
    if (this.node !== undefined) return await reportOf(this.node, name);
    const { result = this.#ownerUnavailableError() } = request;
    if (EraftError.is(result)) throw result;
    return result as ReportsByName[Name];
  }

  close(): Promise<void> {
    this.#endWith(closedError());
    this.#closing ??= this.#ownershipLoop.then(() => this.#owner?.close());
    return this.#closing;
  }

  /**
   * If another process has the lock, waits at most `timeoutMs` for it to respond. If this process has the lock, waits
   * for its own recovery without a limit.
   */
  async #waitUntilOpen(timeoutMs: number): Promise<void> {
    if (await this.#waitFor(() => this.#isConnected, timeoutMs)) return;
    // This process may be the one that is recovering. Wait until it has finished, or has failed to get the lock.
    await this.#waitFor(() => this.#isConnected || this.#lockError !== undefined, /* no timeout */ undefined);
    if (this.#isConnected) return;
    const reason = `Its owner did not respond within ${timeoutMs} ms: that process was opened without shared: true, or it is busy or suspended`;
    throw new EraftError('ERAFT_DATA_LOCKED', `${this.#lockError?.explanation.summary}. ${reason}`, {
      cause: this.#lockError,
    });
  }

  /**
   * Alternates between trying the lock and acting as an IPC client, until this process is the owner or the store has
   * closed or failed.
   */
  async #runOwnershipLoop(): Promise<void> {
    let ownerlessSince = clock.now();
    let nextLockAttemptAt = ownerlessSince;
    while (this.#endReason === undefined) {
      const elapsedMs = clock.now() - ownerlessSince;
      if (clock.now() >= nextLockAttemptAt) {
        if (await this.#tryBecomeOwner(elapsedMs)) return;
        // Another process probably has the lock. Back off, to leave the CPU to it while it recovers.
        nextLockAttemptAt = clock.now() + Math.min(RETRY_DELAY_MS.max, elapsedMs);
      }
      if (await this.#runAsIpcClient()) {
        ownerlessSince = clock.now();
        nextLockAttemptAt = ownerlessSince;
      } else {
        const delayMs = Math.min(RETRY_DELAY_MS.max, Math.max(RETRY_DELAY_MS.min, elapsedMs * RETRY_DELAY_SHARE));
        // Sleep, but stop early if the store closes or fails.
        await this.#waitFor(() => false, delayMs);
      }
    }
  }

  /**
   * Tries to lock the directory and open the node. Returns false if the lock or a port is still in use. `elapsedMs` is
   * how long this process has been without an owner.
   */
  async #tryBecomeOwner(elapsedMs: number): Promise<boolean> {
    // A known node id means that an earlier owner has sent its status.
    const isTakeover = this.state.nodeId !== INITIAL_STATE.nodeId;
    const { dir, mustExist, logger } = this.#options;
    this.#lockError = undefined;
    const node = await KvNode.open({ ...this.#options, mustExist: isTakeover || mustExist }).catch(
      (error: EraftError) => {
        if (error.code === 'ERAFT_DATA_LOCKED') this.#lockError = error;
        else if (error.code !== 'ERAFT_PORT_IN_USE' || elapsedMs > PORT_RELEASE_MS) throw error;
        this.#notifyWaiters();
      },
    );
    if (node === undefined) return false;
    // The owner reports its status to this process with the same messages that it sends to IPC clients.
    const owner = new DirectoryOwner(node, (message) => this.#onMessage(message, node.service));
    this.#owner = owner;
    try {
      await owner.listen(dir);
      if (this.#endReason !== undefined) throw this.#endReason;
    } catch (error) {
      this.#owner = undefined;
      await owner.close();
      throw error;
    }
    logger?.info('this process is now the owner of the shared directory', { dir });
    return true;
  }

  /** Connects to the owner, and resolves when the connection ends. Returns false if no owner responded. */
  async #runAsIpcClient(): Promise<boolean> {
    const ipcClient = await connectToSocketFile(this.#options.dir, (socket) => {
      this.#ipcClient = new IpcClient(socket, (message, service) => this.#onMessage(message, service));
      if (this.#endReason !== undefined) this.#ipcClient.channel.close();
      else
        for (const name of this.#reportRequests.keys())
          this.#ipcClient.channel.sendMessage({ kind: 'getReport', name });
      return this.#ipcClient;
    });
    const ownerResponded = (await ipcClient?.closed) === true;
    this.#ipcClient = undefined;
    this.#isConnected = false;
    this.transport.detach(this.#ownerUnavailableError());
    return ownerResponded;
  }

  #onMessage(message: IpcMessage, service: FrameService): void {
    if (this.#endReason !== undefined) return;
    if (message.kind === 'failed') this.#fail(deserializeError(message.error));
    else if (message.kind === 'report') this.#completeReport(message.name, message.report);
    else if (message.kind === 'reportError') this.#completeReport(message.name, deserializeError(message.error));
    else if (message.kind === 'status') {
      const ownerError = this.#validateOwner(message);
      if (ownerError === undefined) this.#applyStatus(message.status, service);
      else this.#fail(ownerError);
    }
    this.#notifyWaiters();
  }

  #validateOwner({ status, versions: [min, max] }: IpcMessage & { kind: 'status' }): EraftError | undefined {
    const { dir, id = status.nodeId } = this.#options;
    if (min > PROTOCOL_VERSION_MAX || max < PROTOCOL_VERSION_MIN)
      return new EraftError(
        'ERAFT_VERSION',
        `the owner of ${dir} uses an incompatible protocol version; upgrade the process with the older eraft`,
      );
    if (id !== status.nodeId)
      return new EraftError(
        'ERAFT_DATA_MISMATCH',
        `${dir} belongs to node ${status.nodeId}, not ${id}; correct the id or dir option`,
      );
    const knownId = this.state.clusterId;
    if (knownId === undefined || status.clusterId === undefined || status.clusterId === knownId) return undefined;
    return new EraftError(
      'ERAFT_WRONG_CLUSTER',
      `${dir} now contains a different store, which was recreated or restored; open it again`,
    );
  }

  #applyStatus(status: OwnerStatus, service: FrameService): void {
    const previous = this.state;
    // A new owner may not know the cluster id yet. Stay detached, and so send no requests, until it has reported the
    // id.
    if (status.clusterId === undefined && previous.clusterId !== undefined) return;
    // JSON omits an undefined address. Restore the property, so that equal leaders compare as equal below.
    const leader = status.leader && { id: status.leader.id, address: status.leader.address };
    this.state = { ...status, leader };
    this.events.emit('status');
    if (!this.#isConnected) {
      this.#isConnected = true;
      this.transport.attach(service);
      if (this.node !== undefined) emitSafely(this.events, 'takeover');
    }
    if (!isDeepStrictEqual(leader, previous.leader)) emitSafely(this.events, 'leader', leader);
    if (status.role !== previous.role || status.term !== previous.term)
      emitSafely(this.events, 'state', status.role, status.term);
  }

  #completeReport(name: ReportName, result: ReportsByName[ReportName] | EraftError): void {
    const request = this.#reportRequests.get(name);
    if (request !== undefined) request.result = result;
    this.#reportRequests.delete(name);
  }

  #fail(error: EraftError): void {
    if (this.#endReason !== undefined) return;
    this.#endWith(error);
    this.state = { ...this.state, role: 'failed' };
    emitSafely(this.events, 'failed', error);
  }

  #endWith(reason: EraftError): void {
    this.#endReason ??= reason;
    this.#ipcClient?.channel.close();
    this.#stopWarmUp();
    this.#releaseKeepAlive?.();
    this.#notifyWaiters();
  }

  #ownerUnavailableError(): EraftError {
    return new EraftError('ERAFT_UNAVAILABLE', `the owner of ${this.#options.dir} is not responding`, {
      cause: this.#lockError,
    });
  }

  /**
   * Waits until `condition` holds, and returns false after `timeoutMs`. Rejects with `#endReason` if the store closes
   * or fails.
   */
  #waitFor(condition: () => boolean, timeoutMs: number | undefined): Promise<boolean> {
    return new Promise((resolveWait, reject) => {
      const settle = (): void => {
        timer?.cancel();
        this.#waiters.delete(check);
        if (this.#endReason === undefined) resolveWait(condition());
        else reject(this.#endReason);
      };
      const check = (): void => {
        if (this.#endReason !== undefined || condition()) settle();
      };
      const timer = timeoutMs === undefined ? undefined : clock.after(timeoutMs, settle);
      this.#waiters.add(check);
      check();
    });
  }

  #notifyWaiters(): void {
    for (const check of this.#waiters) check();
  }
}

function deserializeError({ code, explanation }: SerializedError): EraftError {
  return new EraftError(isErrorCode(code) ? code : 'ERAFT_FAILED', explanation, { outcome: 'unknown' });
}
