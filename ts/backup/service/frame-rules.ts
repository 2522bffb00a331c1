// The permissions and the audit records of backup requests.
import { toJsonBytes } from '../../base/bytes.js';
import { prefixRange } from '../../base/key-range.js';
import { ADMIN, type Permission } from '../../kv/auth/access-control.js';
import type { AuditAction } from '../../kv/auth/audit.js';
import type { FrameRules } from '../../kv/auth/frame-permissions.js';
import { FRAME } from '../../proto/frame.js';
import { decodeBackupControlRequest } from '../proto/control.js';
import { decodeBackupRequest } from '../proto/frames.js';

export const BACKUP_FRAME_RULES: FrameRules = {
  [FRAME.backup]: { subject: 'backup', permissions: () => [ADMIN], auditAction: downloadAction },
  [FRAME.backupControl]: { subject: 'backup', permissions: controlPermissions, auditAction: controlAction },
};

/** A backup is downloaded in many requests, of which only the first is audited. */
function downloadAction(body: Uint8Array): AuditAction | undefined {
  const request = decodeBackupRequest(body);
  return request.action === 'fetch' && request.chunkIndex === 0 ? { action: 'backup' } : undefined;
}

function controlPermissions(body: Uint8Array): Permission[] {
  const request = decodeBackupControlRequest(body);
  if (request.type === 'checkOrigin') return [];
  if (!('prefix' in request)) return [ADMIN];
  return [{ right: 'write', keys: prefixRange(Buffer.from(request.prefix, 'base64')) }];
}

function controlAction(body: Uint8Array): AuditAction | undefined {
  const request = decodeBackupControlRequest(body);
  if ('node' in request) return undefined; // It only asks a question.
  if (request.type === 'raiseRevision')
    return { action: 'shards.raiseRevision', details: { revision: request.revision } };
  if (request.type === 'point')
    return request.isPoll ? undefined : { action: 'backup.now', details: { full: request.isFull } };
  const prefix = toJsonBytes(Buffer.from(request.prefix, 'base64'));
  if (request.type === 'import') return { action: 'keys.import', details: { prefix } };
  const { replace, cluster, timeMs } = request;
  return { action: 'keys.restore', details: { prefix, replace, cluster, timeMs } };
}
