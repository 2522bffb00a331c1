// Submits one Redis request as a write, and again whenever its sequence (sequence.ts) restarts it after a shard has
// postponed it.
import { EraftError } from '../../base/errors.js';
import { abortError, type ClientLifecycle, type Turn } from '../call.js';
import { RAW_ENTRIES } from '../entry-codec.js';
import type { Command } from '../options.js';
import type { ClientShardMap } from '../shard-map.js';
import { WriteCall } from '../writes/call.js';
import type { WriteRouter } from '../writes/router.js';
import { commandsBytes, Discovery } from './discovery.js';
import { type Attempt, encodeRequest, isReadOnly, type RedisRequest } from './request.js';
import { POSTPONED, RESULT_DECODER, type RedisResult } from './result.js';
import type { ScriptDigests } from './scripts.js';
import type { RequestSequence, Run, SequencedRequest } from './sequence.js';

export interface WritePath {
  readonly writes: WriteRouter;
  readonly shardMap: ClientShardMap;
  readonly lifecycle: ClientLifecycle;
  readonly turn: Turn;
  readonly timeoutMs: number;
  readonly digests: ScriptDigests;
}

type OnResult = (result: RedisResult) => void;
/** `discovery` is set if the request lacked keys, and must be submitted again. */
export type OnSubmitted = (result: RedisResult, discovery: Discovery | undefined) => void;
type OnError = (error: unknown) => void;

class RedisCall extends WriteCall {
  readonly #run: Run;

  constructor(deadline: number, resolve: OnResult, reject: OnError, run: Run) {
    super(deadline, resolve, reject, RESULT_DECODER, RAW_ENTRIES, /* keys */ []);
    this.#run = run;
  }

  override resultIfObsolete(): RedisResult | undefined {
    return this.#run.isHalted ? POSTPONED : undefined;
  }
}

export class Submission implements SequencedRequest, Attempt {
  order = 0;
  includesSources = false;
  readonly deadline: number;
  discovery: Discovery | undefined;
  readonly timeMs: number;
  readonly reject: OnError;
  readonly #resolve: OnSubmitted;
  readonly #path: WritePath;
  readonly #sequence: RequestSequence;
  readonly #request: RedisRequest;

  constructor(
    path: WritePath,
    sequence: RequestSequence,
    request: RedisRequest,
    discovery: Discovery | undefined,
    timeMs: number,
    resolve: OnSubmitted,
    reject: OnError,
  ) {
    this.#path = path;
    this.#sequence = sequence;
    this.#request = request;
    this.discovery = discovery;
    this.timeMs = timeMs;
    this.#resolve = resolve;
    this.reject = reject;
    this.deadline = this.#newDeadline();
  }

  start(run: Run, isFollower: boolean, hasWaited: boolean): void {
    const { shardMap, digests } = this.#path;
    const { schedule, aclScope } = this.#request;
    const commands = encodeRequest(this.#request, this, digests, run.id, isFollower);
    const onResult: OnResult = (result) => this.#onResult(result);
    const onError: OnError = (error) => this.#onError(error);
    if (schedule === undefined || (aclScope === undefined && !hasWaited)) {
      this.#submit(commands, run, onResult, onError);
      return;
    }
    const groups = commands.map(({ key }) => shardMap.shardForKey(key).group);
    const [group = 0] = groups;
    this.#sequence.beginDelay(this);
    schedule({
      group,
      isCrossShard: groups.some((other) => other !== group),
      bytes: commandsBytes(commands),
      deadline: this.#newDeadline(),
      submit: () => new Promise((resolve, reject) => this.#submit(commands, run, resolve, reject)),
    }).then(onResult, onError);
  }

  #newDeadline(): number {
    return this.#path.turn.now() + (this.#request.timeoutMs ?? this.#path.timeoutMs);
  }

  #submit(commands: readonly Command[], run: Run, onResult: OnResult, onError: OnError): void {
    this.#sequence.endDelay(this);
    const { signal, onWork } = this.#request;
    const resolve: OnResult = (result) => {
      if (result.isPostponed) run.isHalted = true;
      onWork?.(result.work);
      onResult(result);
    };
    try {
      this.#path.lifecycle.assertOpen();
      if (signal?.aborted) throw abortError(signal, 'not-applied');
      if (run.isHalted) onResult(POSTPONED);
      else this.#path.writes.submit(new RedisCall(this.#newDeadline(), resolve, onError, run), commands, signal);
    } catch (error) {
      onError(error);
    }
  }

  #onResult(result: RedisResult): void {
    const hasReport = result.report !== undefined;
    if (hasReport) this.discovery ??= new Discovery(this.#path.shardMap);
    const error = hasReport ? this.discovery?.add(result) : undefined;
    if (error !== undefined) this.#onError(error);
    else if (result.isPostponed) {
      this.includesSources ||= result.isScriptMissing;
      this.#sequence.onPostponed(this);
    } else {
      this.#sequence.onFinished(/* wasExecuted */ true);
      this.#resolve(result, hasReport ? this.discovery : undefined);
    }
  }

  #onError(cause: unknown): void {
    this.#sequence.endDelay(this);
    this.#sequence.onFinished(/* wasExecuted */ false);
    const isInDoubt = EraftError.is(cause) && cause.outcome === 'unknown' && cause.code !== 'ERAFT_ABORTED';
    if (isInDoubt && cause.code !== 'ERAFT_CLOSED' && isReadOnly(this.#request))
      this.reject(new EraftError('ERAFT_READ_TIMEOUT', 'the read received no reply. Retry it', { cause }));
    else this.reject(cause);
  }
}
