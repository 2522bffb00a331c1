// Sends the request with which a new node joins a running cluster.
import { EraftError } from '../base/errors.js';
import { Client } from '../client/client.js';
import { parseEndpoints } from '../client/network/endpoints.js';
import type { JoinResult, JoinRequest } from '../kv/replica.js';
import { decodeError } from '../proto/control-frames.js';
import { META_GROUP, FRAME, frameBody, readFrameHeader, writeFrameHeader } from '../proto/frame.js';
import { type Member, ROLE } from '../proto/group-conf.js';
import { decodeMembersReply, encodeMembersRequest, type MembersReply } from '../proto/members.js';
import type { TlsContext } from '../tls/tls.js';
import { sendJoinRequest } from '../transport/guest.js';
import { isLoopbackAddress, isOfOtherMachine, LoopbackRefusal } from './loopback.js';

const ROLES = { voter: ROLE.voter, learner: ROLE.learner, leaving: ROLE.outgoing } as const;
/** Long enough for an election, a membership change that is already in progress, and this join. */
const PATIENCE_MS = 30_000;
/**
 * The timeouts of successive attempts to connect as a client. After each one the endpoints are also tried as peer
 * addresses, because embedded stores may have no client listener.
 */
const ATTEMPTS_MS = [1_000, 5_000, 24_000];

type IsFar = (address: string) => Promise<boolean>;

/**
 * Asks a running cluster to add this node. `endpoints` may be client addresses or peer addresses.
 *
 * @throws LoopbackJoinError if this node's address is unreachable for a member; otherwise the cluster's error.
 */
export async function askToJoin(
  endpoints: string | readonly string[],
  asker: JoinRequest,
  tls?: TlsContext,
  token?: string,
  isFar: IsFar = isOfOtherMachine,
): Promise<JoinResult> {
  const newcomer = tls === undefined ? asker : { ...asker, id: tls.credentials.nodeId };
  let failure: unknown;
  for (const timeoutMs of ATTEMPTS_MS) {
    try {
      return joinedOf(await askAsClient(endpoints, newcomer, timeoutMs, isFar, tls, token), newcomer);
    } catch (error) {
      if (!(error instanceof Unreached)) throw error;
      failure = error.cause;
    }
    for (const address of parseEndpoints(endpoints)) {
      try {
        const reply = await joinAtPeerPort(address, newcomer, isFar, tls, token);
        if (reply !== null) return joinedOf(reply, newcomer);
      } catch (error) {
        if (!EraftError.is(error) || !error.retryable) throw error;
        failure = error; // for example, during an election
      }
    }
  }
  throw failure;
}

/** No endpoint accepted a client connection. */
class Unreached extends Error {}

async function askAsClient(
  endpoints: string | readonly string[],
  newcomer: JoinRequest,
  timeoutMs: number,
  isFar: IsFar,
  tls?: TlsContext,
  token?: string,
): Promise<MembersReply> {
  const client = await Client.connect(endpoints, {
    timeoutMs,
    tls: tls?.credentials.pems,
    token,
    name: 'joining node',
  }).catch((cause: unknown) => {
    throw EraftError.is(cause) && cause.code === 'ERAFT_UNAVAILABLE' ? new Unreached('', { cause }) : cause;
  });
  try {
    if (needsOneMachine(newcomer)) {
      for (const { peerAddress } of await client.cluster.nodes({ timeoutMs: PATIENCE_MS }))
        if (await isFar(peerAddress)) throw new LoopbackRefusal(newcomer.address, peerAddress);
    }
    return await client.cluster.join(newcomer, { timeoutMs: PATIENCE_MS });
  } finally {
    await client.close({ timeoutMs: 1 });
  }
}

/**
 * Returns true if the node has a loopback address and is not yet a member, so that all members must be on this machine.
 */
function needsOneMachine({ address, isRetry = false }: JoinRequest): boolean {
  return !isRetry && isLoopbackAddress(address);
}

/**
 * Joins through a peer port. The member list is not available there before joining, so only `address` is checked for
 * being remote.
 */
async function joinAtPeerPort(
  address: string,
  newcomer: JoinRequest,
  isFar: IsFar,
  tls?: TlsContext,
  token?: string,
): Promise<MembersReply | null> {
  if (!needsOneMachine(newcomer) || !(await isFar(address))) return await askAtPeerPort(address, newcomer, tls, token);
  // A loopback node must not join this remote one. Send a rejoin request, which never adds a member, to find out
  // whether `address` is an eraft node at all.
  return await askAtPeerPort(address, { ...newcomer, isRetry: true }, tls, token).catch((error: unknown) => {
    const isNew = EraftError.is(error) && error.code === 'ERAFT_REPLICA_UNKNOWN';
    throw isNew ? new LoopbackRefusal(newcomer.address, address) : error;
  });
}

/** Returns null if no node responds at `address`. @throws EraftError if the node rejects the request. */
async function askAtPeerPort(
  address: string,
  newcomer: JoinRequest,
  tls?: TlsContext,
  token?: string,
): Promise<MembersReply | null> {
  const question = encodeMembersRequest({ type: 'join', ...newcomer }, token);
  writeFrameHeader(question, 0, FRAME.members, META_GROUP, 1, PATIENCE_MS);
  const answer = await sendJoinRequest(address, question, PATIENCE_MS, tls).catch((error: unknown) => {
    if (EraftError.is(error) && error.code === 'ERAFT_TLS') throw error;
    return null;
  });
  if (answer === null) return null;
  const { kind } = readFrameHeader(answer);
  if (kind === FRAME.error) throw decodeError(frameBody(answer));
  return decodeMembersReply(frameBody(answer));
}

/** Converts the cluster's reply to the id and configuration with which the new node starts. */
export function joinedOf(
  { bootstrapId, index, nextId, voters, level, splitLimits, nodes }: MembersReply,
  { uid }: JoinRequest,
): JoinResult {
  const own = nodes.find((node) => node.uid === uid);
  if (own === undefined) throw new EraftError('ERAFT_BAD_REQUEST', 'the join failed: this node is missing from the member list that the cluster returned');
  const members = nodes.map((node): readonly [number, Member] => [
    node.id,
    { uid: node.uid, role: ROLES[node.role], address: node.peerAddress },
  ]);
  return {
    id: own.id,
    bootstrapId,
    index,
    conf: { members: new Map(members), nextId, voters, level, splitLimits, parent: 0 },
  };
}
