// The `redis` method of a client: turns words into a request, and its RESP2 reply into a value or an error.

import { isUtf8 } from 'node:buffer';
import { assertBytes, copyBytes, fromLatin1, toLatin1 } from '../../base/bytes.js';
import { EraftError, type Outcome } from '../../base/errors.js';
import { formatKey } from '../../base/format-key.js';
import type { Users } from '../../client/admin/users.js';
import { rethrowWithCallerStack } from '../../client/caller-stack.js';
import type { RedisOptions, RedisReply, RedisWord } from '../../client/key-value.js';
import {
  assertOptionsObject,
  CALL_OPTION_NAMES,
  validateFlag,
  validateOptionNames,
  validateSignal,
  validateTimeout,
} from '../../client/options.js';
import type { CallbackContext } from '../../client/transaction/callback-context.js';
import { type AclScope, aclScopeOf } from '../../proto/users.js';
import { acceptsWordCount, redisCommandSpec } from '../proto/commands.js';
import type { CommandWords, RedisRequest } from './request.js';
import type { RedisRequests } from './requests.js';
import { errorOfReply, RedisError, type RedisResult } from './result.js';
import { EVAL } from './scripts.js';
import type { RequestSequence } from './sequence.js';

const OPTION_NAMES = ['bytes', ...CALL_OPTION_NAMES];
/** An error quotes this much of a command's name. Every valid name is shorter. */
const QUOTED_NAME_BYTES_MAX = 32;

interface ExecutedRequest {
  readonly result: RedisResult;
  readonly replies: string[];
}

export class RedisCommands {
  readonly #requests: RedisRequests;
  readonly #sequence: RequestSequence;
  readonly #users: Users;
  readonly #context: CallbackContext;
  /** The user's ACL scope. A node accepts the requests of a restricted user only if they carry it. */
  #aclScope: Promise<AclScope | undefined> | undefined;

  constructor(requests: RedisRequests, users: Users, context: CallbackContext) {
    this.#context = context;
    this.#requests = requests;
    this.#sequence = requests.createSequence();
    this.#users = users;
  }

  async run(words: readonly unknown[], options?: RedisOptions): Promise<RedisReply> {
    assertOptionsObject(options);
    validateOptionNames('redis', options, OPTION_NAMES);
    const asBytes = validateFlag(options?.bytes, 'bytes');
    const signal = validateSignal(options);
    const timeoutMs = validateTimeout(options?.timeoutMs, undefined);
    const { args, keys } = parseCommand(words.map(encodeWord));
    if (!redisCommandSpec(args)?.isReadOnly) this.#context.assertOutside();
    const request = { commands: [args], keys, resp3: false, sequence: this.#sequence, signal, timeoutMs };
    const [reply = ''] = (await this.#executeWithDeadline(request).catch(rethrowWithCallerStack)).replies;
    const value = decodeReply(fromLatin1(reply), asBytes);
    // A script that raises an error keeps its earlier writes, as in Redis. Any other failed command changes nothing.
    if (value instanceof RedisError) throw toEraftError(value, args[0] === EVAL.eval ? 'unknown' : 'not-applied');
    return value;
  }

  /**
   * Executes commands on one key as MULTI does, unless the key has changed since `stamp` was returned.
   *
   * @returns The key's new WATCH stamp, which starts with its revision as a u64. Undefined if the key had changed.
   */
  async update(key: Buffer, commands: readonly (readonly RedisWord[])[], stamp?: Buffer): Promise<Buffer | undefined> {
    const request: RedisRequest = {
      commands: [...commands, ['watchstamp', key]].map((words) => words.map(encodeWord)),
      keys: [key],
      resp3: false,
      sequence: this.#sequence,
      ...(stamp && { watched: [[toLatin1(key), toLatin1(stamp)]], ifUnchanged: true }),
    };
    const { result, replies } = await this.#executeWithDeadline(request);
    if (result.hasWatchedKeyChanged) return undefined;
    const [error] = replies.flatMap((reply) => errorOfReply(reply) ?? []);
    if (error !== undefined) throw rejection(`cannot write ${formatKey(key)}: ${error.message}`, 'unknown');
    return Buffer.from(decodeReply(fromLatin1(replies.at(-1) ?? ''), /* asBytes */ true) as Uint8Array);
  }

  #executeWithDeadline(request: RedisRequest): Promise<ExecutedRequest> {
    const { signal, timeoutMs } = request;
    return new Promise((resolve, reject) => {
      const observer = this.#requests.createWait({ queue: this.#sequence, timeoutMs, signal, reject });
      this.#execute({ ...request, observer }, /* mayRefreshScope */ true)
        .finally(() => observer.end())
        .then(resolve, reject);
    });
  }

  async #execute(request: RedisRequest, mayRefreshScope: boolean): Promise<ExecutedRequest> {
    request.observer?.onWait?.();
    this.#aclScope ??= this.#fetchAclScope();
    const aclScope = this.#aclScope;
    try {
      const result = await this.#requests.run({ ...request, aclScope: await aclScope }, /* timeMs */ undefined);
      return { result, replies: result.replies() };
    } catch (error) {
      if (error instanceof RedisError) throw toEraftError(error, 'not-applied');
      if (!mayRefreshScope || !EraftError.is(error) || error.code !== 'ERAFT_FORBIDDEN') throw error;
      // The user's rights may have changed.
      if (this.#aclScope === aclScope) this.#aclScope = undefined;
      return await this.#execute(request, /* mayRefreshScope */ false);
    }
  }

  #fetchAclScope(): Promise<AclScope | undefined> {
    return this.#users.whoami().then(
      (rights) => (rights.admin ? undefined : aclScopeOf(rights)),
      (error) => {
        this.#aclScope = undefined;
        throw error;
      },
    );
  }
}

/** Copies the word, because a request is encoded again for each attempt. */
export function encodeWord(word: unknown): Buffer {
  if (typeof word === 'number' || typeof word === 'bigint') return Buffer.from(String(word).replace('Infinity', 'inf'));
  assertBytes(word, 'each word of a Redis command that is not a number');
  return Buffer.from(word);
}

/** Checks the command's name and arity, and finds its keys. */
function parseCommand(args: CommandWords): { args: CommandWords; keys: CommandWords } {
  const name = args[0]?.toString('utf8', 0, QUOTED_NAME_BYTES_MAX).toLowerCase() ?? '';
  const spec = redisCommandSpec(args);
  if (spec?.keys === undefined || !spec.runsInStateMachine || spec.isInternal)
    throw rejection(`ERR unknown command '${name}'. This method runs only commands on keys, EVAL and EVAL_RO`);
  if (!acceptsWordCount(spec, args.length)) throw rejection(`ERR wrong number of arguments for '${name}' command`);
  const isScript = name === 'eval' || name === 'eval_ro';
  return { args: isScript ? args.with(0, EVAL[name]) : args, keys: spec.keys(args) };
}

function rejection(message: string, outcome: Outcome = 'not-applied'): EraftError {
  return new EraftError('ERAFT_REDIS', message, { outcome });
}

function toEraftError({ code, message }: RedisError, outcome: Outcome): EraftError {
  // The specific codes promise that nothing was changed.
  if (outcome !== 'not-applied') return rejection(message, outcome);
  if (code === 'WRONGTYPE') return new EraftError('ERAFT_WRONG_TYPE', message);
  if (code === 'OOM') return new EraftError('ERAFT_DISK_FULL', message);
  if (code === 'NOPERM') return new EraftError('ERAFT_FORBIDDEN', message);
  return new EraftError(code === 'TRYAGAIN' ? 'ERAFT_OVERLOADED' : 'ERAFT_REDIS', message, { outcome });
}

/** Decodes one RESP2 reply. An error is returned, not thrown. Without `asBytes`, valid UTF-8 becomes a string. */
export function decodeReply(reply: Buffer, asBytes: boolean): RedisReply {
  let offset = 0;
  const next = (): RedisReply => {
    const lineEnd = reply.indexOf('\r', offset);
    if (lineEnd < 0) throw malformedReply();
    const type = String.fromCharCode(reply[offset] ?? 0);
    const line = reply.toString('utf8', offset + 1, lineEnd);
    offset = lineEnd + 2;
    if (type === '+') return line;
    if (type === '-') return new RedisError(line);
    if (!/^-?\d{1,19}$/.test(line)) throw malformedReply();
    const number = Number(line);
    if (type === ':') return Number.isSafeInteger(number) ? number : BigInt(line);
    if (number < 0) return null;
    if (number > reply.length - offset) throw malformedReply();
    if (type === '*') return Array.from({ length: number }, next);
    const bytes = reply.subarray(offset, offset + number);
    offset += number + 2;
    return asBytes || !isUtf8(bytes) ? copyBytes(bytes) : bytes.toString();
  };
  return next();
}

function malformedReply(): EraftError {
  return new EraftError('ERAFT_OUTCOME_UNKNOWN', 'the command was executed, but its reply is malformed');
}
