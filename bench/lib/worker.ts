// Runs part of a scenario in a process of its own, so that its CPU time can be measured, and so that it loads only one
// build. This module is both the side that starts the process and the main module of that process.
import { fileURLToPath } from 'node:url';
import { BenchError } from './errors.js';
import type { Workspace } from './workspace.js';

type Methods = Record<string, (...args: never[]) => unknown>;

/** The methods of an object in another process. Arguments and results are copied. */
export type Remote<T> = {
  readonly [Name in keyof T]: T[Name] extends (...args: infer A) => infer R
    ? (...args: A) => Promise<Awaited<R>>
    : never;
} & { readonly pid: number };

interface Call {
  readonly id: number;
  readonly name: string;
  readonly args: readonly unknown[];
}

type Reply = { readonly id: number } & ({ readonly result: unknown } | { readonly error: string });

/** Returns the environment without the `ERAFT_*` variables that would reconfigure nodes and clients. */
export function cleanEnvironment(): NodeJS.ProcessEnv {
  return Object.fromEntries(Object.entries(process.env).filter(([name]) => !/^ERAFT_(?!UWS_MODULE$)/.test(name)));
}

/**
 * Calls `create` in a new process, and returns the methods of the object that it returns. Calls can overlap.
 *
 * @param moduleUrl - The module that exports `create` under its own name.
 */
export async function startWorker<A extends unknown[], T>(
  workspace: Workspace,
  moduleUrl: string,
  create: (...args: A) => Promise<T>,
  ...args: A
): Promise<Remote<T>> {
  const script = [fileURLToPath(import.meta.url), moduleUrl];
  const child = workspace.start(process.execPath, script, { ipc: true, env: cleanEnvironment() });
  const pending = new Map<number, (reply: Reply) => void>();
  child.handle.on('message', (reply: Reply) => pending.get(reply.id)?.(reply));
  let nextId = 0;
  const call = async (name: string, ...callArgs: unknown[]): Promise<unknown> => {
    const id = nextId++;
    child.handle.send({ id, name, args: callArgs } satisfies Call, () => undefined);
    const reply = await Promise.race([new Promise<Reply>((resolve) => pending.set(id, resolve)), child.exited]);
    pending.delete(id);
    if (reply === null || typeof reply === 'number') throw child.createError(`exited during ${name}`);
    if ('error' in reply) throw new BenchError(`${name} failed: ${reply.error}`);
    return reply.result;
  };
  const names = (await call(create.name, ...args)) as string[];
  const methods = names.map((name) => [name, call.bind(undefined, name)]);
  return { ...Object.fromEntries(methods), pid: child.pid };
}

/** The first call names the export that creates the object. It is answered with the names of the object's methods. */
function serveCalls(moduleUrl: string): void {
  let methods: Methods | undefined;
  const execute = async ({ name, args }: Call): Promise<unknown> => {
    if (methods !== undefined) return methods[name]?.(...(args as never[]));
    methods = (await (await import(moduleUrl))[name](...args)) as Methods;
    return Object.keys(methods);
  };
  process.on('disconnect', () => process.exit());
  process.on('message', (call: Call) =>
    execute(call).then(
      (result) => process.send?.({ id: call.id, result } satisfies Reply),
      (error: Error) => process.send?.({ id: call.id, error: error.stack ?? String(error) } satisfies Reply),
    ),
  );
}

if (process.argv[1] === import.meta.filename) serveCalls(process.argv[2] ?? '');
