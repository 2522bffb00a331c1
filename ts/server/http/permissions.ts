// Maps an HTTP request to the permissions that it requires. Paths that are not listed here require an administrator.

import type { Condition } from '../../client/key-value.js';
import { BOUNDS, resolveRange } from '../../client/range.js';
import { operationCommand } from '../../client/writes/transact-commands.js';
import { ADMIN, asStaleReads, keyPermission, OBSERVE, type Permission } from '../../kv/auth/access-control.js';
import type { BackendRequest } from '../backends/backend.js';
import { parseKeys } from './get-many.js';
import { KEY_PATH, KEY_QUERY_PATH } from './key.js';
import { percentDecode, Query } from './parse.js';
import { parseTransaction } from './transact.js';

type RequestWithBody = { readonly request: BackendRequest; readonly body: Uint8Array };

/** @throws EraftError ERAFT_BAD_REQUEST, ERAFT_KEY_EMPTY, ERAFT_KEY_TOO_LARGE */
export function requiredHttpPermissions({ request, body }: RequestWithBody): readonly Permission[] {
  const { path, method } = request;
  const right = method === 'GET' || method === 'HEAD' ? 'read' : 'write';
  // Allow every parameter name that is present. The endpoint's handler rejects unknown ones later.
  const query = new Query(request.query, [...new URLSearchParams(request.query).keys()]);
  // A node that cannot reach a leader may have outdated user accounts, so it refuses most requests. It still serves
  // stale reads, which access control recognizes by this mark.
  const markIfStaleRead = (...permissions: Permission[]): Permission[] =>
    query.text('consistency') === 'stale' ? asStaleReads(permissions) : permissions;
  if (path.startsWith(KEY_PATH))
    return markIfStaleRead(keyPermission(right, percentDecode(path.slice(KEY_PATH.length), 'key')));
  switch (path) {
    case KEY_QUERY_PATH:
    case '/v1/range':
    case '/v1/scan':
    case '/v1/scan/page':
      return markIfStaleRead(permissionForQuery(right, query));
    case '/v1/get':
      return markIfStaleRead(...parseKeys(body).map((key) => keyPermission('read', key)));
    case '/v1/collection':
    case '/v1/lock':
    case '/v1/lock/acquire':
    case '/v1/lock/renew':
    case '/v1/lock/release':
      return markIfStaleRead(keyPermission(right, query.required('key')));
    case '/v1/watch':
      return [permissionForQuery('read', query)];
    case '/v1/transact': {
      const { when, operations } = parseTransaction(body);
      const writes = operations.map((operation) => keyPermission('write', operationCommand(operation).key));
      return [...when.map(permissionForCondition), ...writes];
    }
    case '/v1/openapi.json':
    case '/v1/whoami':
      // These need no permission.
      return [];
    case '/v1/cluster/backup':
    case '/v1/cluster/nodes':
    case '/v1/cluster/safe-to-stop':
    case '/v1/cluster/shards':
    case '/v1/status':
    case '/v1/events':
    case '/v1/trend':
    case '/metrics':
      return [right === 'read' ? OBSERVE : ADMIN];
    default:
      return [ADMIN];
  }
}

function permissionForCondition(condition: Condition): Permission {
  return 'count' in condition ? { right: 'read', keys: resolveRange(condition) } : keyPermission('read', condition.key);
}

/**
 * Returns the permission for the query's `key`, or else for the range that its bounds (prefix, gte, lt, ...) select.
 */
function permissionForQuery(right: 'read' | 'write', query: Query): Permission {
  const key = query.bytes('key');
  if (key !== undefined) return keyPermission(right, key);
  return { right, keys: resolveRange(query.pick(BOUNDS)) };
}
