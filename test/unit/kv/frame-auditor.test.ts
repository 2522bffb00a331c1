import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ANONYMOUS_USER } from '../../../ts/kv/auth/access-control.js';
import type { AuditAction } from '../../../ts/kv/auth/audit.js';
import { FrameAuditor } from '../../../ts/kv/auth/frame-auditor.js';
import { FRAME, META_GROUP } from '../../../ts/proto/frame.js';
import { encodeJson } from '../../../ts/proto/json-frames.js';

test('an invalid request is audited with its type if that is a short name, and without its parameters', () => {
  const actions: AuditAction[] = [];
  const beginAudit = (action: AuditAction) => {
    actions.push(action);
    return () => undefined;
  };
  for (const type of ['add', 'cancelRemoval', 'secret_123']) {
    const frame = encodeJson({ type, id: 'invalid' }, FRAME.members, META_GROUP, /* requestId */ 1);
    new FrameAuditor(/* rules */ {}).onRequest({ whoami: ANONYMOUS_USER, beginAudit }, frame);
  }
  assert.deepEqual(actions, [{ action: 'nodes.add' }, { action: 'nodes.cancelRemoval' }, { action: 'nodes' }]);
});
