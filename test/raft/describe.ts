// Formats entries, messages and replica state for the output of transcripts.
import type { ProgressStatus } from '../../ts/raft/index.js';
import { type Cluster, confText, type Member, type Record, type WireMessage } from './harness.js';

/** Formats an entry as term, index and content, such as `2/5 "x"`. */
export function entryText(r: Record): string {
  if (r.conf !== undefined) return `${r.term}/${r.index} ${confText(r.conf)}`;
  return r.text === ''
    ? `${r.term}/${r.index}`
    : `${r.term}/${r.index} ${r.text === 'noop' ? 'noop' : `"${r.text}"`}`;
}

/** Formats a message as one line. Fields that have their default value are omitted. */
export function messageText(m: WireMessage): string {
  return `${m.from}->${m.to} ${body(m)}`;
}

function body(m: WireMessage): string {
  const round = 'round' in m && m.round > 0 ? ` round=${m.round}` : '';
  switch (m.type) {
    case 'preVote':
    case 'vote':
      return `${m.type} term=${m.term} log=${m.logTerm}/${m.index}${m.isTransfer ? ' transfer' : ''}`;
    case 'preVoteReply':
    case 'voteReply':
      return `${m.type} term=${m.term} ${m.granted ? 'granted' : 'rejected'}`;
    case 'append': {
      const entries = (m.records ?? []).map(entryText).join(', ');
      return `append term=${m.term} prev=${m.logTerm}/${m.index} [${entries}] commit=${m.commit}${round}`;
    }
    case 'snapshot':
      return `snapshot term=${m.term} last=${m.logTerm}/${m.index} commit=${m.commit}${round}`;
    case 'heartbeat':
      return `heartbeat term=${m.term} commit=${m.commit}${round}`;
    case 'appendReply':
      if (m.granted) return `ack term=${m.term} durable=${m.index}${round}`;
      return `reject term=${m.term} prev=${m.index} hint=${m.hintTerm}/${m.hintIndex}${round}`;
    case 'timeoutNow':
      return `timeoutNow term=${m.term}`;
    case 'heartbeatReply':
      return `heartbeatReply term=${m.term} durable=${m.index}${round}`;
  }
}

export function stateText(member: Member): string {
  if (!member.alive) return `${member.id}: crashed`;
  const { id, role, term, leader, commit, lastIndex, epoch } = member.node;
  const following = role === 'follower' ? (leader === 0 ? ' (no leader)' : ` of ${leader}`) : '';
  const disk = member.disk.records.at(-1)?.index ?? member.disk.compacted.index;
  return `${id}: ${role}${following} term=${term} last=${lastIndex} disk=${disk} commit=${commit} applied=${member.applied} epoch=${epoch}`;
}

export function progressText(p: ProgressStatus): string {
  const offered = p.snapshotIndex === 0 ? '' : ` snapshot=${p.snapshotIndex}`;
  const marks = [offered, p.active ? '' : ' inactive', p.beyondRetention ? ' beyond-retention' : ''].join('');
  const inflight = p.inflightMessages > 0 ? ` inflight=${p.inflightMessages} (${p.inflightBytes} B)` : '';
  return `${p.id}: ${p.state} match=${p.match} next=${p.next}${inflight}${marks}`;
}

/** Formats a log as the list of its entries' terms, as in the figures of the Raft paper. */
export function logText(member: Member): string {
  const gone = member.disk.compacted.index > 0 ? `(${member.disk.compacted.index} compacted) ` : '';
  return `${member.id}: ${gone}${member.records.map((r) => r.term).join(' ')}`;
}

export function linksText(cluster: Cluster): string[] {
  return [...cluster.links.values()].flat().map(messageText);
}
