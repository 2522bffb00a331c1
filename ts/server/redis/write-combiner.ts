// Combines consecutive small writes of one pipeline into one request to the state machine. Submitting a request costs
// several times more than executing such a write.
//
// Each write keeps its own reply and its own errors, as in MULTI. Only a limit of the whole request would fail them
// together, so only commands with little work and a short reply have the flag `combinable`.
import { selectCommand, storedKey } from './databases.js';
import type { Reply } from './replies.js';
import type { Args } from './request-reader.js';
import { isValidKey } from './store.js';

const COMMANDS_MAX = 16;
const ARGS_MAX = 8;
const ARG_BYTES_MAX = 1_024;

const isShort = (arg: Buffer): boolean => arg.length <= ARG_BYTES_MAX;

export interface CombinedWrites {
  /** The Raft group that has all keys. */
  readonly group: number;
  readonly commands: Args[];
  readonly keys: Buffer[];
  /** One for each write, in order. */
  readonly replies: Promise<Reply[]>;
  readonly submit: () => void;
}

export class WriteCombiner {
  readonly #groupOf: (key: Buffer) => number;
  readonly #run: (commands: readonly Args[], keys: Args) => Promise<Reply[]>;
  #open: CombinedWrites | undefined;

  constructor(groupOf: (key: Buffer) => number, run: (commands: readonly Args[], keys: Args) => Promise<Reply[]>) {
    this.#groupOf = groupOf;
    this.#run = run;
  }

  /**
   * Adds a combinable command, and returns the request that it has joined. If the command is too large or its
   * key is invalid, submits the earlier writes and returns undefined. The caller must then run the command alone.
   */
  add(args: Args, database: number): CombinedWrites | undefined {
    const key = args[1] && storedKey(database, args[1]);
    if (key === undefined || !isValidKey(key) || args.length > ARGS_MAX || !args.every(isShort)) {
      this.flush();
      return undefined;
    }
    const group = this.#groupOf(key);
    if (this.#open?.group !== group || this.#open.keys.length === COMMANDS_MAX) this.flush();
    // SELECT, HELLO and AUTH flush first, so all these writes share a database, a protocol and a user.
    this.#open ??= this.#begin(group, database);
    this.#open.keys.push(key);
    this.#open.commands.push(args);
    return this.#open;
  }

  /** Submits the writes. The connection must call this before it starts any other command, and before it waits. */
  flush(): void {
    const open = this.#open;
    this.#open = undefined;
    open?.submit();
  }

  #begin(group: number, database: number): CombinedWrites {
    const commands = database === 0 ? [] : [selectCommand(database)];
    const keys: Buffer[] = [];
    let submit = (): void => undefined;
    const replies = new Promise<Reply[]>((resolve) => {
      // The slice drops the reply of the leading SELECT, if there is one.
      submit = () => resolve(this.#run(commands, keys).then((all) => all.slice(-keys.length)));
    });
    return { group, commands, keys, replies, submit };
  }
}
