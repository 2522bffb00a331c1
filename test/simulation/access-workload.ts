// A workload of users and tokens, for runs with access control. An administrator keeps creating users and revoking
// their access, while the users' tokens are tried on every listener of random nodes. It checks two invariants:
//
// - PermissionsEnforced: a request outside the user's rights never succeeds, and one within them is never forbidden.
// - RevocationHolds: once a revocation has reported success, no node serves the token again, not even on a connection
//   that is still open or after a restart.
import { EraftError } from '../../ts/base/errors.js';
import type { Users } from '../../ts/client/admin/users.js';
import { Prng } from '../../ts/simulation/prng.js';
import { ignoreExpectedError, type WorkloadDeps } from './client-loops.js';
import { Violation } from './invariant-checker.js';
import type { SimulatedNode } from './node.js';
import {
  connectToNode,
  createNodeClient,
  type Listener,
  type NodeClient,
  type NodeClientOptions,
} from './node-client.js';
import { ROOT_TOKEN } from './node-options.js';

const LISTENERS: readonly Listener[] = ['WebSocket', 'HTTP', 'Redis', 'Redis script'];
const RIGHTS = { write: ['l~own/'], read: ['r~shared/'] };
const REQUESTS = [
  { action: 'write', key: 'l~own/key', isPermitted: true },
  { action: 'read', key: 'l~own/key', isPermitted: true },
  { action: 'read', key: 'r~shared/key', isPermitted: true },
  { action: 'write', key: 'r~shared/key', isPermitted: false },
  { action: 'read', key: 'n~secret', isPermitted: false },
] as const;
const ADMIN_PAUSE_MS = 700;
const USER_PAUSE_MS = 400;

/** A user with one token. A revocation that has not reported success leaves the state `revoking`. */
interface Grant {
  readonly user: string;
  readonly token: string;
  readonly tokenId: string;
  state: 'valid' | 'revoking' | 'revoked';
}

interface UserConnection {
  readonly grant: Grant;
  readonly node: SimulatedNode;
  readonly client: NodeClient;
}

export interface AccessWorkloadDeps extends WorkloadDeps {
  /** Returns whether the node's disk has lost data, which may have included a revocation. */
  readonly hasLostData: (node: SimulatedNode) => boolean;
}

export class AccessWorkload {
  /** The token of a user who may write all keys, and is never revoked. Undefined until it has been issued. */
  applicationToken: string | undefined;
  readonly #deps: AccessWorkloadDeps;
  readonly #prng: Prng;
  readonly #grants: Grant[] = [];
  readonly #connections = new Map<Listener, UserConnection>();
  #userCount = 0;

  constructor(deps: AccessWorkloadDeps) {
    this.#deps = deps;
    this.#prng = new Prng(deps.options.seed, 'access');
  }

  start(): void {
    const { options, loops } = this.#deps;
    if (!options.accessControl) return;
    loops.start(ADMIN_PAUSE_MS, () => this.#administer());
    for (const listener of LISTENERS) loops.start(USER_PAUSE_MS, () => this.#tryToken(listener));
  }

  /** Forgets the users, because the cluster was deleted. The loops must have stopped. */
  reset(): void {
    this.applicationToken = undefined;
    for (const { client } of this.#connections.values()) client.close();
    this.#connections.clear();
  }

  /** Makes the next change to the users, through a random node. */
  async #administer(): Promise<void> {
    const node = this.#prng.pick(this.#deps.nodes());
    const client = await connectToNode(this.#clientOptions(node, ROOT_TOKEN));
    try {
      const { users } = client;
      this.applicationToken ??= (await this.#createUser(users, { write: [''] })).token;
      const latest = this.#grants.at(-1);
      if (latest?.state === 'valid') await this.#revoke(users, latest);
      else this.#grants.push(await this.#createUser(users, RIGHTS));
    } finally {
      await client.close({ timeoutMs: 1 });
    }
  }

  async #createUser(users: Users, rights: Partial<typeof RIGHTS>): Promise<Grant> {
    const user = `user${++this.#userCount}`;
    await users.add(user, rights);
    const { token, id } = await users.issue(user);
    return { user, token, tokenId: id, state: 'valid' };
  }

  async #revoke(users: Users, grant: Grant): Promise<void> {
    grant.state = 'revoking';
    await this.#prng.pick<() => Promise<unknown>>([
      () => users.revoke(grant.user, grant.tokenId),
      () => users.remove(grant.user),
      () => users.update(grant.user, { read: [], write: [] }),
    ])();
    grant.state = 'revoked';
  }

  /** Sends one request as a user, and checks whether it should have been served. */
  async #tryToken(listener: Listener): Promise<void> {
    if (this.#grants.length === 0) return;
    const { grant, node, client } = this.#connectionTo(listener);
    const { action, key, isPermitted } = this.#prng.pick(REQUESTS);
    const stateBefore = grant.state;
    const error = await client[action](key).then(
      () => undefined,
      (cause: unknown) => (EraftError.is(cause) ? cause : Promise.reject(cause)),
    );
    const request = `${grant.user}'s request to ${action} ${key} through ${listener} on node ${node.id}`;
    if (error === undefined && !isPermitted) throw new Violation('PermissionsEnforced', `${request} was served`);
    if (error?.code === 'ERAFT_FORBIDDEN' && isPermitted && grant.state === 'valid')
      throw new Violation('PermissionsEnforced', `${request} was refused: ${error.message}`);
    if (error === undefined && stateBefore === 'revoked' && !this.#deps.hasLostData(node))
      throw new Violation('RevocationHolds', `${request} was served after the revocation had succeeded`);
    this.#deps.report({ event: 'user-request', listener, token: stateBefore, result: error?.code ?? 'served' });
    if (error === undefined || (error.code === 'ERAFT_FORBIDDEN' && grant.state === 'valid')) return;
    client.close();
    this.#connections.delete(listener);
    ignoreExpectedError(error);
  }

  /** A connection is kept until a request fails, so that it is still open when its token is revoked. */
  #connectionTo(listener: Listener): UserConnection {
    const existing = this.#connections.get(listener);
    if (existing !== undefined) return existing;
    const grant = this.#prng.pick(this.#prng.chance(0.7) ? this.#grants.slice(-1) : this.#grants);
    const node = this.#prng.pick(this.#deps.nodes());
    const connection = { grant, node, client: createNodeClient(listener, this.#clientOptions(node, grant.token)) };
    this.#connections.set(listener, connection);
    return connection;
  }

  #clientOptions(node: SimulatedNode, token: string): NodeClientOptions {
    const { options, network, loops } = this.#deps;
    const timeoutMs = 3 * options.electionTimeoutMs;
    return { network, client: loops.processOf(1), random: this.#prng.next, node, token, timeoutMs };
  }
}
