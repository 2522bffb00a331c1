// EVAL, EVALSHA and SCRIPT. Every call writes the script's source to the log, so no replica can lack a script. The
// SHA-1 cache is local to each node. Another node replies NOSCRIPT, and the client resends the source, as after a Redis
// failover.

import { createHash } from 'node:crypto';
import { fromLatin1 } from '../base/bytes.js';
import { ADMIN, keyPermission, READ_EMPTY_RANGE } from '../kv/access/access.js';
import { type Command, type Commands, wordAt } from './command.js';
import { array, integer, nameOf, OK, parseInteger, refuse } from './replies.js';
import type { Words } from './request-reader.js';
import type { Session } from './session.js';

/** Caches the source immediately, before it is compiled, because a pipelined EVALSHA may follow. */
function remember({ shared }: Session, source: Buffer): Buffer {
  shared.scripts.add(createHash('sha1').update(source).digest('hex'), source);
  return source;
}

function recall({ shared }: Session, name: Buffer): Buffer {
  return shared.scripts.get(nameOf(name)) ?? refuse('NOSCRIPT No matching script. Please use EVAL.');
}

function keysOf(words: Words): Words {
  return words.slice(3, 3 + Math.max(0, parseInteger(words[2])));
}

function evaluates(name: 'eval' | 'eval_ro', sourceOf: typeof recall): Command {
  const word = fromLatin1(name);
  return {
    arity: -3,
    lane: 'write',
    mayRunAgain: true,
    needs: (words) => (keysOf(words).length === 0 ? [READ_EMPTY_RANGE] : keysOf(words).map((key) => keyPermission('read', key))),
    logged: (session, words) => ({
      words: [word, sourceOf(session, wordAt(words, 1)), ...words.slice(2)],
      keys: keysOf(words),
      fence: session.caller?.aclScope,
    }),
  };
}

export const SCRIPTS: Commands = {
  eval: evaluates('eval', remember),
  eval_ro: evaluates('eval_ro', remember),
  evalsha: evaluates('eval', recall),
  evalsha_ro: evaluates('eval_ro', recall),
  'script|load': {
    arity: 3,
    lane: 'write',
    mayRunAgain: true,
    needs: () => [READ_EMPTY_RANGE],
    logged(session, words) {
      remember(session, wordAt(words, 2));
      return { words, keys: [] };
    },
  },
  'script|exists': {
    arity: -3,
    run: ({ shared }, words) => array(words.slice(2).map((name) => integer(shared.scripts.get(nameOf(name)) ? 1 : 0))),
  },
  'script|flush': {
    arity: -2,
    needs: () => [ADMIN],
    isAct: true,
    run({ shared }) {
      shared.scripts.clear();
      return OK;
    },
  },
  'script|kill': { arity: 2, run: () => refuse('NOTBUSY No scripts in execution right now.') },
};
