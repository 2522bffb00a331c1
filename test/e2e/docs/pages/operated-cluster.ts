// The cluster on which the guides in docs/how-to/operate run: three nodes with TLS and users, configured by
// deploy/systemd, and an administrator's workstation. Each machine has its own home directory, so a guide must copy
// every file that it needs.
import assert from 'node:assert/strict';
import type { BackgroundProcess, Machine, Sandbox } from '../sandbox.js';
import { addDeployMachine, createPackages } from './deployed-cluster.js';
import { votersPattern } from './doc-test.js';

export const CONFIG_FILE = '/etc/eraft/eraft.toml';
/** Replaces `ssh` and `scp` with local operations on the home directory of the target machine. */
const FAKE_SSH = `ssh() { (cd "../\${1#*@}" && "\${@:2}"); }
  scp() { local target=\${!#}; target=\${target#*@}; cp "\${@:1:$#-1}" "../\${target/://}"; }`;
/** The sandbox has only one user and one group. This names both `eraft`, and makes `runuser` run its command directly. */
const FAKE_USER = `echo eraft:x:0: > /etc/group.new && mv /etc/group{.new,} &&
  echo eraft:x:0:0::/: > /etc/passwd.new && mv /etc/passwd{.new,} &&
  runuser() { "\${@:4}"; } && export -f runuser`;

export class OperatedCluster {
  readonly workstation: Machine;
  readonly #sandbox: Sandbox;
  readonly #machines = new Map<number, Machine>();
  readonly #services = new Map<number, BackgroundProcess>();

  private constructor(sandbox: Sandbox, workstation: Machine) {
    this.#sandbox = sandbox;
    this.workstation = workstation;
  }

  /** Starts nodes 1 to 3, with the user `shop` and one key. */
  static async deploy(sandbox: Sandbox): Promise<OperatedCluster> {
    const workstation = await addDeployMachine(sandbox, 'eraft-admin', 9);
    const cluster = new OperatedCluster(sandbox, workstation);
    await workstation.run(FAKE_SSH);
    await workstation.run(`HOME=$(dirname $PWD) && ${createPackages('packages')}`);
    await workstation.run('eraft cert init 10.0.0.{1,2,3} && openssl rand -hex 32 > eraft-certs/root.token');
    await workstation.run('export ERAFT_ENDPOINTS=10.0.0.1:2460,10.0.0.2:2460,10.0.0.3:2460');
    await workstation.run('export ERAFT_TLS_CA=eraft-certs/ca.crt ERAFT_TOKEN_FILE=eraft-certs/root.token');
    for (const id of [1, 2, 3]) await cluster.#install(id);
    await cluster.start(1, 2, 3);
    for (const id of [1, 2, 3]) await cluster.machine(id).run(`sed -i '/^mustExist/s/false/true/' ${CONFIG_FILE}`);
    await cluster.waitForVoters(3);
    await workstation.run('eraft user add shop --write shop/ > shop.token && eraft put shop/greeting hello');
    return cluster;
  }

  /** Adds an empty machine with the address 10.0.0.`number`. */
  async addMachine(number: number): Promise<Machine> {
    const machine = await addDeployMachine(this.#sandbox, `10.0.0.${number}`, number);
    await machine.run(`HOME=$PWD && mount -t tmpfs tmpfs /etc/systemd/system && ${FAKE_USER}`);
    this.#machines.set(number, machine);
    return machine;
  }

  machine(number: number): Machine {
    return this.#machines.get(number) ?? assert.fail(`there is no machine ${number}`);
  }

  async #install(id: number): Promise<Machine> {
    const machine = await this.addMachine(id);
    await machine.run(`mkdir /etc/eraft && cp ../eraft-admin/eraft-certs/{ca.crt,root.token} /etc/eraft &&
      for end in crt key; do cp ../eraft-admin/eraft-certs/node-${id}.$end /etc/eraft/node.$end; done &&
      sed 's/^id = 1/id = ${id}/; s/1:2460/${id}:2460/' deploy/systemd/eraft.toml > ${CONFIG_FILE}`);
    return machine;
  }

  /** Starts new nodes, each on the machine whose number is the node's id. */
  async join(...ids: number[]): Promise<void> {
    for (const id of ids) {
      await this.workstation.run(`eraft cert node ${id} 10.0.0.${id}`);
      const settings = `peerListen = "10.0.0.${id}:2470"\\njoin = "10.0.0.1:2470"`;
      await (await this.#install(id)).run(`sed -i '/^\\[peers/,$c ${settings}' ${CONFIG_FILE}`);
      await this.start(id);
    }
  }

  /** Does the work of `systemctl start eraft` on these machines. */
  async start(...numbers: number[]): Promise<void> {
    for (const number of numbers)
      this.#services.set(number, await this.machine(number).start(`exec eraft serve --config ${CONFIG_FILE}`));
  }

  async stop(signal: 'TERM' | 'KILL', ...numbers: number[]): Promise<void> {
    for (const number of numbers) await this.#services.get(number)?.stop(signal);
  }

  waitForVoters(count: number): Promise<void> {
    return this.workstation.retryUntil('eraft node list', votersPattern(count));
  }

  /** Checks that the key and the user from {@link OperatedCluster.deploy} have survived. */
  assertDataIntact(): Promise<void> {
    return this.workstation.retryUntil('eraft get shop/greeting --token-file shop.token', /^hello/);
  }
}
