// A walk does what a page says, in a lab, and looks at what comes of it. What the page says in words, the walk spells out.
import type { Lab, Machine, Running } from '../lab.js';

/** The first command, program or file of the page that contains `part` and has not been taken yet. */
export type Take = (part: string) => string;
export type Walks = Readonly<Record<string, (lab: Lab, take: Take) => Promise<void>>>;

export const PEERS = '1=10.0.0.1:2470,2=10.0.0.2:2470,3=10.0.0.3:2470';
export const READY = 'curl 127.0.0.1:2460/ready';
/** What a piece of a program that opens no store goes on with. */
export const OPENED = `const store = await (await import('eraft')).Store.open({ dir: './given' }), kv = store.as('utf8', 'utf8');`;
export const CONNECTED = `const store = await (await import('eraft/client')).Client.connect('127.0.0.1:2460'), kv = store.as('utf8', 'utf8');`;

/** "And so on for 2 and 3": a command for one machine, as it reads on another. */
export function on(number: number, command: string): string {
  return command
    .replaceAll(/(--id |node-)\d/g, `$1${number}`)
    .replaceAll(/((?:listen|advertise) 10\.\d\.0\.)\d/g, `$1${number}`);
}

export function startOnEach(machines: readonly Machine[], command: string): Promise<Running[]> {
  return Promise.all(machines.map((machine, i) => machine.start(on(i + 1, command))));
}

export async function stopAll(all: readonly Running[]): Promise<void> {
  for (const each of all) await each.stop('KILL');
}

/** What `eraft node list` prints when so many nodes vote and are connected. */
export function voters(count: number): RegExp {
  return new RegExp(`(voter +yes.*){${count}}`, 's');
}
