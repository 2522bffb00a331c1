// Shared helpers for doc tests. A doc test runs the snippets of one page in a sandbox and checks their output. It also
// performs the steps that the page describes only in prose.
import type { BackgroundProcess, Machine, Sandbox } from '../sandbox.js';

/** Returns the page's first unused snippet that contains `fragment`, and marks it as used. */
export type TakeSnippet = (fragment: string) => string;
export type DocTests = Readonly<Record<string, (sandbox: Sandbox, takeSnippet: TakeSnippet) => Promise<void>>>;

export const PEER_LIST = '1=10.0.0.1:2470,2=10.0.0.2:2470,3=10.0.0.3:2470';
export const READY_CHECK = 'curl 127.0.0.1:2460/ready';
/** Code to prepend to a snippet that uses `store` or `kv` without creating them. */
export const OPEN_STORE_PRELUDE = `const store = await (await import('eraft')).Store.open({ dir: './given' }), kv = store.as('utf8', 'utf8');`;
export const CONNECT_PRELUDE = `const store = await (await import('eraft/client')).Client.connect('127.0.0.1:2460'), kv = store.as('utf8', 'utf8');`;

/**
 * Rewrites the node id and addresses in a command for machine `number`. Pages show such commands for only one machine.
 */
export function forMachine(number: number, command: string): string {
  return command
    .replaceAll(/(--id |node-)\d/g, `$1${number}`)
    .replaceAll(/((?:listen|advertise) 10\.\d\.0\.)\d/g, `$1${number}`);
}

export function startOnEach(machines: readonly Machine[], command: string): Promise<BackgroundProcess[]> {
  return Promise.all(machines.map((machine, i) => machine.start(forMachine(i + 1, command))));
}

export async function stopAll(processes: readonly BackgroundProcess[]): Promise<void> {
  for (const running of processes) await running.stop('KILL');
}

/** Matches the output of `eraft node list` when `count` voters are connected. */
export function votersPattern(count: number): RegExp {
  return new RegExp(`(voter +yes.*){${count}}`, 's');
}
