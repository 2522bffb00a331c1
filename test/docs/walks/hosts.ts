// The checks that all examples in deploy/ share: three machines run the example's command lines, and the cluster must
// work.
import assert from 'node:assert/strict';
import { ROOT } from '../../support/sources.js';
import type { Lab, Machine, Running } from '../lab.js';

export interface Host {
  readonly machine: Machine;
  /** The host name that clients connect to. */
  readonly name: string;
  readonly command: string;
  /** Commands that succeed while the node is healthy. */
  readonly probes: readonly string[];
}

export const AS_ROOT = '--tls-ca eraft-certs/ca.crt --token-file eraft-certs/root.token';

export function quoted(words: readonly string[]): string {
  return words.map((word) => `'${word.replaceAll("'", `'\\''`)}'`).join(' ');
}

/**
 * Starts the machine 10.0.0.`number` with an empty /run, in a working directory that contains deploy/.
 *
 * @param hostsEntries - Lines for /etc/hosts.
 */
export async function machineIn(
  lab: Lab,
  folder: string,
  number: number,
  hosts: readonly string[] = [],
): Promise<Machine> {
  const machine = await lab.machine(number);
  await machine.run(
    `mkdir -p ${folder} && cd ${folder} && ln -sfn '${ROOT}/deploy' deploy && mount -t tmpfs tmpfs /run`,
  );
  await machine.run(
    `printf '%s\\n' ${quoted(['127.0.0.1 localhost', ...hosts])} > /etc/hosts.new && mv /etc/hosts{.new,}`,
  );
  return machine;
}

export function start({ machine, command }: Host): Promise<Running> {
  return machine.start(`cd / && exec setpriv --no-new-privs --bounding-set=-all ${command}`);
}

export async function probe({ machine, probes }: Host): Promise<void> {
  for (const command of probes) await machine.until(command);
}

/**
 * Starts the cluster, checks that it requires TLS and a token, and restarts its first node. Leaves the key `greeting`
 * in the store.
 */
export async function tryCluster(operator: Machine, hosts: readonly Host[]): Promise<Running[]> {
  const [first] = hosts;
  assert.ok(first && hosts.length === 3);
  const nodes = await Promise.all(hosts.map(start));
  await Promise.all(hosts.map(probe));
  await operator.run(`eraft put greeting hello --timeout 60000 --endpoints ${first.name}:2460 ${AS_ROOT}`);
  const curl = 'curl --cacert eraft-certs/ca.crt';
  const token = '--oauth2-bearer $(cat eraft-certs/root.token)';
  for (const { name } of hosts) {
    await operator.run(`! ${curl} https://${name}:2460/v1/kv/greeting`, /401/);
    await operator.run(`! ${curl} ${token} http://${name}:2460/v1/kv/greeting`);
  }
  await nodes[0]?.stop();
  await nodes[0]?.says(/"event":"stopped"/);
  for (const command of first.probes) await first.machine.run(`! ${command}`);
  nodes[0] = await start(first);
  await nodes[0].says(/"event":"serving".*"isNew":false/);
  await probe(first);
  await operator.until(`${curl} ${token} https://${first.name}:2460/v1/kv/greeting`, /^hello$/);
  return nodes;
}
