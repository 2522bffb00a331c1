// Fuzz targets for access control: users, permissions, tokens and node names in certificates. Each entry has valid
// `samples` to mutate, a `decode` function under test, and a `check` of the values that it accepts. `jsonInTable`
// builds an entry for a message that is a FlatBuffers table with one JSON string.
import assert from 'node:assert/strict';
import type { PeerCertificate } from 'node:tls';
import { validateToken } from '../../../ts/base/token.js';
import { applyUserChange, decodeUserTable, type UserTable } from '../../../ts/kv/auth/user-table.js';
import { decodeJoinToken } from '../../../ts/proto/members.js';
import {
  decodePersistReply,
  decodeUsersRequest,
  NO_RIGHTS,
  prefixToBytes,
  type UsersRequest,
} from '../../../ts/proto/users.js';
import { parseRights } from '../../../ts/server/http/users.js';
import { certificateNodeId, nodeCommonName } from '../../../ts/tls/identity.js';
import { bufferOf, decoder, hasErrorCode, type Target } from '../decoder.js';
import { DIRECTORY_ID, HEX_ID, jsonInTable, jsonOf, textOf } from './helpers.js';

const RIGHTS = { read: ['a/'], write: [{ base64: '/w==' }], admin: false, limits: { watches: 1 } };
const USER_TABLE: UserTable = {
  users: [{ name: 'ann', rights: NO_RIGHTS, tokens: [{ hash: HEX_ID + HEX_ID, createdAt: 1, expiresAt: 9 }] }],
  changes: [],
};
/** `change` is a random id that deduplicates retries. It is not a directory id, but has the same format. */
const REQUEST_BASE = { name: 'ann', change: DIRECTORY_ID };

export const ACCESS: Target = {
  'users-request': decoder<UsersRequest>({
    ...jsonInTable(
      decodeUsersRequest,
      { ...REQUEST_BASE, type: 'update', rights: RIGHTS },
      { ...REQUEST_BASE, type: 'add', name: 'bob', rights: {} },
      // Issues a token. `retireMs` is how long the user's other tokens remain valid.
      { ...REQUEST_BASE, type: 'issue', hash: 'f'.repeat(64), ttlMs: 5, retireMs: 0 },
      { ...REQUEST_BASE, type: 'revoke', id: HEX_ID.slice(0, 12) },
    ),
    encode: jsonOf,
    // A user table that cannot be decoded again would lock out all users.
    check(request) {
      try {
        const table =
          'change' in request ? applyUserChange(USER_TABLE, request, { earliest: 2, latest: 2 }) : USER_TABLE;
        assert.deepEqual(decodeUserTable(bufferOf(jsonOf(table))), table);
      } catch (error) {
        if (!hasErrorCode('ERAFT_BAD_REQUEST')(error)) throw error;
      }
    },
  }),
  'persist-reply': decoder({ ...jsonInTable(decodePersistReply, { members: [1, 2, 3] }, {}), encode: jsonOf }),
  'user-table': decoder({
    samples: [jsonOf(USER_TABLE)],
    decode: decodeUserTable,
    // The decoder must never throw.
    isExpectedError: () => false,
    // A token with an expiry time of NaN would never expire.
    check: ({ users }) =>
      assert.ok(users.every(({ tokens }) => tokens.every(({ expiresAt }) => !Number.isNaN(expiresAt)))),
    allowsUnsafeNumbers: true,
  }),
  rights: decoder({
    samples: [jsonOf(RIGHTS)],
    decode: parseRights,
    encode: jsonOf,
    // An empty prefix matches all keys, so only an explicitly empty prefix may decode to zero bytes.
    check({ read = [], write = [] }) {
      for (const prefix of [...read, ...write])
        assert.equal(prefixToBytes(prefix).length === 0, ['""', '{"base64":""}'].includes(jsonOf(prefix)));
    },
  }),
  'join-token': { ...jsonInTable(decodeJoinToken), samples: ['{"token":"secret"}'] },
  token: decoder({
    samples: ['eraft_a-1'],
    decode: (text) => validateToken(textOf(text), 'token'),
    check: (token) => assert.doesNotMatch(token, /\s/),
    isExpectedError: hasErrorCode('ERAFT_CONFIG'),
  }),
  'node-name': decoder({
    samples: [nodeCommonName(12)],
    // Node id 0 means "not a node's name", and returning undefined rejects the input.
    decode: (name) => certificateNodeId({ subject: { CN: textOf(name) } } as PeerCertificate) || undefined,
    check: (node, name) => assert.equal(nodeCommonName(node), textOf(name)),
  }),
};
