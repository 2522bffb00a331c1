import assert from 'node:assert/strict';
import { test } from 'node:test';
import { encodeBackupControlRequest } from '../../../ts/backup/proto/control.js';
import { BACKUP_FRAME_RULES } from '../../../ts/backup/service/frame-rules.js';
import { ADMIN } from '../../../ts/kv/auth/access-control.js';
import { FRAME, frameBody } from '../../../ts/proto/frame.js';

test('the fields of another request type change neither the permission nor the audit record', () => {
  const rule = BACKUP_FRAME_RULES[FRAME.backupControl];
  for (const request of [
    { type: 'raiseRevision', revision: 1, prefix: '', node: 1 },
    { type: 'point', id: 1, isFull: true, isPoll: false, prefix: '', node: 1 },
  ] as const) {
    const body = frameBody(encodeBackupControlRequest(request));
    assert.deepEqual(rule?.permissions(body), [ADMIN]);
    assert.ok(rule?.auditAction?.(body));
  }
});
