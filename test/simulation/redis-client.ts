// A minimal Redis client on the simulated network. It speaks RESP2 on one connection, and never retries a command.
import { EraftError, isErrorCode } from '../../ts/base/errors.js';
import type { ClientNetwork, ClientProcess } from './client-network.js';
import type { RedisSocket } from './redis-socket.js';

export type RedisCommand = readonly string[];
/** An error reply is an `EraftError` whose command was not applied. Only a closed connection leaves that unknown. */
export type RedisReply = string | number | null | EraftError | readonly RedisReply[];

export interface RedisClientOptions {
  readonly network: ClientNetwork;
  readonly client: ClientProcess;
  readonly address: string;
  readonly token: string;
  /** The connection is closed if the replies of a pipeline take longer. */
  readonly timeoutMs: number;
}

export class RedisClient {
  isClosed = false;
  readonly #options: RedisClientOptions;
  readonly #socket: RedisSocket;
  #isAuthenticated = false;
  #input = '';
  /** The callbacks of the commands that have no reply yet, oldest first. */
  readonly #waiting: ((reply: RedisReply) => void)[] = [];

  constructor(options: RedisClientOptions) {
    this.#options = options;
    this.#socket = options.network.connectRedis(options.client, options.address, {
      onData: (data) => this.#onData(data),
      onClosed: () => this.close(),
    });
  }

  /**
   * Sends a pipeline, and resolves with one reply for each command.
   *
   * @param splitAt - Sends the bytes in two TCP segments, the first of which has this fraction of them.
   */
  async send(commands: readonly RedisCommand[], splitAt = 1): Promise<readonly RedisReply[]> {
    if (!this.#isAuthenticated) {
      const [reply] = await this.#exchange([['AUTH', this.#options.token]], /* splitAt */ 1);
      if (reply instanceof EraftError) {
        this.close();
        const code = reply.code === 'ERAFT_UNAUTHENTICATED' ? reply.code : 'ERAFT_UNAVAILABLE';
        return commands.map(() => new EraftError(code, reply.message));
      }
      this.#isAuthenticated = true;
    }
    return await this.#exchange(commands, splitAt);
  }

  close(): void {
    this.isClosed = true;
    this.#socket.close();
    for (const resolve of this.#waiting.splice(0))
      resolve(new EraftError('ERAFT_OUTCOME_UNKNOWN', 'the connection is closed'));
  }

  async #exchange(commands: readonly RedisCommand[], splitAt: number): Promise<readonly RedisReply[]> {
    if (this.isClosed) return commands.map(() => new EraftError('ERAFT_UNAVAILABLE', 'the connection is closed'));
    const replies = commands.map(() => new Promise<RedisReply>((resolve) => this.#waiting.push(resolve)));
    const data = commands.map(encodeCommand).join('');
    const offset = Math.ceil(splitAt * data.length);
    for (const segment of [data.slice(0, offset), data.slice(offset)]) if (segment !== '') this.#socket.send(segment);
    const timer = this.#options.client.clock.after(this.#options.timeoutMs, () => this.close());
    return await Promise.all(replies).finally(() => timer.cancel());
  }

  #onData(data: string): void {
    this.#input += data;
    for (let parsed = parseReply(this.#input, 0); parsed !== undefined; parsed = parseReply(this.#input, 0)) {
      this.#input = this.#input.slice(parsed.end);
      this.#waiting.shift()?.(parsed.reply);
    }
  }
}

export function encodeCommand(args: RedisCommand): string {
  return `*${args.length}\r\n${args.map((arg) => `$${arg.length}\r\n${arg}\r\n`).join('')}`;
}

/** Parses the reply that begins at `start`. Returns undefined if it is incomplete. */
function parseReply(input: string, start: number): { reply: RedisReply; end: number } | undefined {
  const lineEnd = input.indexOf('\r\n', start);
  if (lineEnd < 0) return undefined;
  const [type, line] = [input[start], input.slice(start + 1, lineEnd)];
  let end = lineEnd + 2;
  if (type === '+') return { reply: line, end };
  if (type === '-') return { reply: toError(line), end };
  const number = Number(line);
  if (type === ':') return { reply: number, end };
  if (number < 0) return { reply: null, end };
  if (type === '$')
    return input.length < end + number + 2
      ? undefined
      : { reply: input.slice(end, end + number), end: end + number + 2 };
  const items: RedisReply[] = [];
  while (items.length < number) {
    const item = parseReply(input, end);
    if (item === undefined) return undefined;
    items.push(item.reply);
    ({ end } = item);
  }
  return { reply: items, end };
}

/**
 * Converts an error reply (see docs/reference/redis-commands.md). One that no fault explains becomes
 * `ERAFT_BAD_REQUEST`.
 */
function toError(line: string): EraftError {
  const [prefix = ''] = line.split(' ', 1);
  if (prefix === 'NOPERM') return new EraftError('ERAFT_FORBIDDEN', line);
  if (prefix === 'WRONGPASS' || prefix === 'NOAUTH') return new EraftError('ERAFT_UNAUTHENTICATED', line);
  const code = /\((\w+)\)$/.exec(line)?.[1];
  const isCausedByFault = ['TRYAGAIN', 'EXECABORT'].includes(prefix) || isErrorCode(code);
  return new EraftError(
    isCausedByFault && code !== 'ERAFT_BAD_REQUEST' ? 'ERAFT_UNAVAILABLE' : 'ERAFT_BAD_REQUEST',
    line,
  );
}
