// A data directory that several processes have open. The process that gets its lock is the owner and runs the node
// (holder.ts). The others are IPC clients (visit.ts): they send their frames to the owner, and compete for the lock
// when it disconnects.
//
// SAFETY: another process can take over the directory.
// Claim:   no write is lost or applied twice, and watches and locks continue.
// Why:     for the node, a takeover is a restart. For each Store it is a reconnect, after which unanswered requests are
//          resent in their session. Sessions, the change log and locks are all in the Raft log. Ownership is decided by
//          the directory lock, never by a timeout.
// Assumes: the directory still contains the same store. So a new owner never creates one, and a changed cluster id
//          fails the Store.
// Tested:  test/embed/shared.test.ts, test/embed/shared-processes.test.ts
import { EventEmitter } from 'node:events';
import { resolve } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { systemClock } from '../../base/clock.js';
import { emitSafely } from '../../base/emit.js';
import { EraftError, isErrorCode } from '../../base/errors.js';
import { KiB, MiB } from '../../base/limits.js';
import { CALL_DEFAULTS } from '../../client/linked-key-value.js';
import { type FrameService, LocalTransport } from '../../client/local-link.js';
import { closedError } from '../../client/view.js';
import { SEGMENT_BYTES_MIN } from '../../host/options.js';
import { KvNode, type KvNodeOptions } from '../../kv/replica.js';
import type { MetricsSnapshot } from '../../kv/status/metrics.js';
import { PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN } from '../../proto/frame.js';
import type { Home, HomeEvents } from '../home.js';
import { keepAlive } from '../keep-alive.js';
import { Holder } from './holder.js';
import type { News, Note, Refusal } from './pipe.js';
import { keepRehearsing } from './rehearsal.js';
import { connectIn } from './socket-file.js';
import { Visit } from './visit.js';

/**
 * Smaller defaults for fast takeovers. A new owner reads the whole WAL, and reapplies the entries that RocksDB had not
 * flushed.
 */
export const SHARED_STORAGE = { segmentBytes: SEGMENT_BYTES_MIN, flushLogBytes: 1 * MiB };
/** Also smaller, because a flush covers only the entries that were already applied to RocksDB. */
export const SHARED_LIMITS = { applyLagBytesMax: 256 * KiB };

/** How long `open` waits by default for an owner that is still recovering. */
const OPEN_MS = 30_000;
/** The delay between connection attempts is a twentieth of the elapsed time, clamped to this range. */
const PAUSE_MS = { min: 4, max: 250 };
/** How long to retry a port conflict. An exiting owner may release the lock before its ports. */
const PORT_MS = 1_000;

const clock = systemClock({ keepAlive: false });

export class SharedFolder implements Home {
  readonly link = new LocalTransport(undefined);
  readonly events = new EventEmitter<HomeEvents>();
  facts: News = {
    nodeId: 0,
    clusterId: '',
    leader: { id: 0, address: '' },
    role: 'follower',
    term: 0,
    isReady: false,
  };
  readonly #options: KvNodeOptions;
  readonly #timeoutMs: number;
  readonly #letExit: (() => void) | undefined;
  readonly #seeking: Promise<void>;
  readonly #stopRehearsing: () => void;
  /** The pending `#waitFor` checks, which run after each state change. */
  readonly #waiters = new Set<() => void>();
  #holder: Holder | undefined;
  #visit: Visit | undefined;
  #isUp = false;
  /** The error of the latest attempt to take the lock, if another process held it. */
  #locked: EraftError | undefined;
  /** The pending metrics request to the owner. Concurrent callers share it. */
  #measuring: { answer?: MetricsSnapshot | EraftError } | undefined;
  #over: EraftError | undefined;
  #closing: Promise<void> | undefined;

  private constructor(options: KvNodeOptions, timeoutMs: number) {
    this.#options = { ...options, dir: resolve(options.dir) };
    this.#timeoutMs = timeoutMs;
    this.#letExit = options.keepAlive === true ? keepAlive() : undefined;
    this.#stopRehearsing = keepRehearsing(this.#options.dir, clock, () => this.#visit !== undefined);
    this.#seeking = this.#seek().catch((error: EraftError) => this.#fail(error));
  }

  /**
   * Resolves when this process owns the directory, or has received the owner's status. Throws the errors of
   * `KvNode.open`.
   */
  static async open(options: KvNodeOptions, timeoutMs: number | undefined): Promise<SharedFolder> {
    const folder = new SharedFolder(options, timeoutMs ?? CALL_DEFAULTS.timeoutMs);
    try {
      await folder.#opened(timeoutMs ?? OPEN_MS);
      // Throw, because no listener for the 'failed' event exists yet.
      if (folder.#over !== undefined) throw folder.#over;
      return folder;
    } catch (error) {
      await folder.close();
      throw error;
    }
  }

  get node(): KvNode | undefined {
    return this.#isUp ? this.#holder?.node : undefined;
  }

  async ready(timeoutMs: number | undefined): Promise<void> {
    if (await this.#until(() => this.#isUp && this.facts.isReady, timeoutMs)) return;
    const why = this.node?.service.noLeaderReason ?? (this.#isUp ? 'no leader is known' : this.#away().message);
    throw new EraftError('ERAFT_UNAVAILABLE', `not ready after ${timeoutMs} ms: ${why}`);
  }

  async metrics(): Promise<MetricsSnapshot> {
    if (this.node !== undefined) return this.node.metrics();
    if (this.#measuring === undefined) this.#visit?.pipe.tell({ what: 'measure' });
    this.#measuring ??= {};
    const asked = this.#measuring;
    await this.#until(() => asked.answer !== undefined, this.#timeoutMs);
    const { answer = this.#away() } = asked;
    if (EraftError.is(answer)) throw answer;
    return answer;
  }

  close(): Promise<void> {
    this.#end(closedError());
    this.#closing ??= this.#seeking.then(() => this.#holder?.close());
    return this.#closing;
  }

  /**
   * Waits at most `timeoutMs` for another owner. If this process has the lock, waits for its own recovery without a
   * limit.
   */
  async #opened(timeoutMs: number): Promise<void> {
    if (await this.#until(() => this.#isUp, timeoutMs)) return;
    await this.#until(() => this.#isUp || this.#locked !== undefined, undefined);
    if (this.#isUp) return;
    const why = `Its owner did not respond within ${timeoutMs} ms: that process was opened without shared: true, or it is busy or suspended`;
    throw new EraftError('ERAFT_DATA_LOCKED', `${this.#locked?.message.split('\n')[0]}. ${why}`, {
      cause: this.#locked,
    });
  }

  /**
   * Alternates between trying the lock and acting as an IPC client, until this process is the owner or the store has
   * closed or failed.
   */
  async #seek(): Promise<void> {
    let since = clock.now();
    let holdAt = since;
    while (this.#over === undefined) {
      const triedMs = clock.now() - since;
      if (clock.now() >= holdAt) {
        if (await this.#hold(triedMs)) return;
        // Back off, to leave the CPU to the new owner while it recovers.
        holdAt = clock.now() + Math.min(PAUSE_MS.max, triedMs);
      }
      if (await this.#stayWithHolder()) {
        since = clock.now();
        holdAt = since;
      } else await this.#until(() => false, Math.min(PAUSE_MS.max, Math.max(PAUSE_MS.min, triedMs / 20)));
    }
  }

  /** Tries to lock the directory and open the node. Returns false if the lock or a port is still in use. */
  async #hold(triedMs: number): Promise<boolean> {
    const isTakeover = this.facts.nodeId !== 0;
    const { dir, mustExist, logger } = this.#options;
    this.#locked = undefined;
    const node = await KvNode.open({ ...this.#options, mustExist: isTakeover || mustExist }).catch(
      (error: EraftError) => {
        if (error.code === 'ERAFT_DATA_LOCKED') this.#locked = error;
        else if (error.code !== 'ERAFT_PORT_IN_USE' || triedMs > PORT_MS) throw error;
        this.#wake();
      },
    );
    if (node === undefined) return false;
    const holder = new Holder(node, (note) => this.#hear(note, node.service));
    this.#holder = holder;
    try {
      await holder.listen(dir);
      if (this.#over !== undefined) throw this.#over;
    } catch (error) {
      this.#holder = undefined;
      await holder.close();
      throw error;
    }
    logger?.info('this process is now the owner of the shared directory', { dir });
    return true;
  }

  /** Connects to the owner, and resolves when the connection ends. Returns false if no owner responded. */
  async #stayWithHolder(): Promise<boolean> {
    const visit = await connectIn(this.#options.dir, (socket) => {
      this.#visit = new Visit(socket, (note, from) => this.#hear(note, from));
      if (this.#over !== undefined) this.#visit.pipe.close();
      else if (this.#measuring !== undefined) this.#visit.pipe.tell({ what: 'measure' });
      return this.#visit;
    });
    const wasThere = (await visit?.over) === true;
    this.#visit = undefined;
    this.#isUp = false;
    this.link.detach(this.#away());
    return wasThere;
  }

  #hear(note: Note, from: FrameService): void {
    if (this.#over !== undefined) return;
    if (note.what === 'end') this.#fail(errorOf(note.error));
    else if (note.what === 'metrics') this.#measured(note.metrics);
    else if (note.what === 'refused') this.#measured(errorOf(note.error));
    else if (note.what === 'news') {
      const objection = this.#objectionTo(note);
      if (objection === undefined) this.#learn(note.news, from);
      else this.#fail(objection);
    }
    this.#wake();
  }

  #objectionTo({ news, versions: [min, max] }: Note & { what: 'news' }): EraftError | undefined {
    const { dir, id = news.nodeId } = this.#options;
    if (min > PROTOCOL_VERSION_MAX || max < PROTOCOL_VERSION_MIN)
      return new EraftError(
        'ERAFT_VERSION',
        `the owner of ${dir} uses an incompatible protocol version; upgrade the process with the older eraft`,
      );
    if (id !== news.nodeId)
      return new EraftError(
        'ERAFT_DATA_MISMATCH',
        `${dir} belongs to node ${news.nodeId}, not ${id}; correct the id or dir option`,
      );
    if (this.facts.clusterId === '' || [this.facts.clusterId, ''].includes(news.clusterId)) return undefined;
    return new EraftError(
      'ERAFT_WRONG_CLUSTER',
      `${dir} now contains a different store, which was recreated or restored; open it again`,
    );
  }

  #learn(news: News, from: FrameService): void {
    const before = this.facts;
    // Send no requests until the new owner has confirmed the cluster id.
    if (news.clusterId === '' && before.clusterId !== '') return;
    this.facts = news;
    if (!this.#isUp) {
      this.#isUp = true;
      this.link.attach(from);
      const { node } = this;
      if (node !== undefined && this.#measuring !== undefined) this.#measured(node.metrics());
      if (node !== undefined) emitSafely(this.events, 'takeover', node);
    }
    if (!isDeepStrictEqual(news.leader, before.leader)) emitSafely(this.events, 'leader', news.leader);
    if (news.role !== before.role || news.term !== before.term) emitSafely(this.events, 'state', news.role, news.term);
  }

  #measured(answer: MetricsSnapshot | EraftError): void {
    if (this.#measuring !== undefined) this.#measuring.answer = answer;
    this.#measuring = undefined;
  }

  #fail(error: EraftError): void {
    if (this.#over !== undefined) return;
    this.#end(error);
    this.facts = { ...this.facts, role: 'failed' };
    emitSafely(this.events, 'failed', error);
  }

  #end(reason: EraftError): void {
    this.#over ??= reason;
    this.#visit?.pipe.close();
    this.#stopRehearsing();
    this.#letExit?.();
    this.#wake();
  }

  #away(): EraftError {
    return new EraftError('ERAFT_UNAVAILABLE', `the owner of ${this.#options.dir} is not responding`, { cause: this.#locked });
  }

  /**
   * Waits until `condition` holds, and returns false after `timeoutMs`. Rejects with `#endReason` if the store closes
   * or fails.
   */
  #until(holds: () => boolean, ms: number | undefined): Promise<boolean> {
    return new Promise((done, reject) => {
      const settle = (): void => {
        timer?.cancel();
        this.#waiters.delete(look);
        if (this.#over === undefined) done(holds());
        else reject(this.#over);
      };
      const look = (): void => {
        if (this.#over !== undefined || holds()) settle();
      };
      const timer = ms === undefined ? undefined : clock.after(ms, settle);
      this.#waiters.add(look);
      look();
    });
  }

  #wake(): void {
    for (const look of this.#waiters) look();
  }
}

function errorOf({ code, message }: Refusal): EraftError {
  return new EraftError(isErrorCode(code) ? code : 'ERAFT_FAILED', message, { outcome: 'unknown' });
}
