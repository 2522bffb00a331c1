// Validates the conditions and operations of `transact`, and converts them to commands.

import type { KeyRange } from '../../base/key-range.js';
import { wrongType } from '../../base/known-options.js';
import { COMMAND, COMMAND_FLAG, type Command, createCommand } from '../../proto/command-batch.js';
import { incrementCommand } from '../commands.js';
import { type EntryCodec, RAW_ENTRIES } from '../entry-codec.js';
import type { Condition, KeyCondition, Operation } from '../key-value.js';
import { ttlFlags, validateInteger, validateOptionNames, validateTtl } from '../options.js';
import { BOUNDS } from '../range.js';

/** The allowed fields of each kind of operation. The first field identifies the kind. */
const OPERATION_FIELDS = [
  ['put', 'value', 'ttlMs', 'keepTtl'],
  ['append', 'value'],
  ['delete'],
  ['increment', 'by', 'ttlMs', 'min', 'max'],
] as const;
const CONDITION_FIELDS = ['key', 'revision', 'value', 'exists'];
const RANGE_CONDITION_FIELDS = [...BOUNDS, 'count'];

type AnyCodec = EntryCodec<unknown, unknown>;

export function conditionCommand(when: Condition<unknown, unknown>, codec: AnyCodec = RAW_ENTRIES): Command {
  if (typeof when !== 'object' || when === null || !('count' in when)) return keyConditionCommand(when, codec);
  validateOptionNames('a condition on a range', when, RANGE_CONDITION_FIELDS);
  validateInteger(when.count, 'count of a condition', /* min */ 0);
  return countCommand(codec.encodeRange(when), when.count);
}

/** Creates the condition that a range has exactly `count` keys. */
export function countCommand({ first, end }: KeyRange, count: number): Command {
  return createCommand(COMMAND.countIs, first, end, { count });
}

export function keyConditionCommand(when: KeyCondition<unknown, unknown>, codec: AnyCodec): Command {
  if (typeof when !== 'object' || when === null) throw wrongType('a condition', 'an object', when);
  const key = codec.encodeKey(when.key, 'key of a condition');
  const kinds = ['revision', 'value', 'exists'].filter((name) => Object.hasOwn(when, name));
  if (kinds.length !== 1) throw new TypeError('a condition must have exactly one of revision, value and exists');
  validateOptionNames('a condition', when, CONDITION_FIELDS);
  if ('revision' in when) {
    validateInteger(when.revision, 'revision of a condition', /* min */ 0);
    return createCommand(COMMAND.revisionIs, key, undefined, { expectedRevision: when.revision });
  }
  if ('value' in when)
    return createCommand(COMMAND.valueIs, key, codec.encodeValue(when.value, 'value of a condition'));
  if (typeof when.exists !== 'boolean') throw wrongType('exists', 'true or false', when.exists);
  return createCommand(when.exists ? COMMAND.exists : COMMAND.absent, key);
}

export function operationCommand(operation: Operation<unknown, unknown>, codec: AnyCodec = RAW_ENTRIES): Command {
  if (typeof operation !== 'object' || operation === null) throw wrongType('an operation', 'an object', operation);
  const [fields, fieldsOfSecondKind] = OPERATION_FIELDS.filter(([kind]) => Object.hasOwn(operation, kind));
  if (fields === undefined || fieldsOfSecondKind !== undefined)
    throw new TypeError('an operation must have exactly one of put, append, delete and increment');
  validateOptionNames(fields[0], operation, fields);
  const key = codec.encodeKey((operation as Record<string, unknown>)[fields[0]]);
  if ('put' in operation)
    return createCommand(
      COMMAND.put,
      key,
      codec.encodeValue(operation.value),
      validateTtl(operation),
      ttlFlags(operation),
    );
  const { returnResult } = COMMAND_FLAG;
  if ('append' in operation)
    return createCommand(COMMAND.append, key, codec.encodeSuffix(operation.value, 'value'), undefined, returnResult);
  if ('delete' in operation) return createCommand(COMMAND.delete, key, undefined, undefined, returnResult);
  validateInteger(operation.by, 'the "by" field of an increment', -Number.MAX_SAFE_INTEGER);
  codec.assertCanIncrement();
  return incrementCommand(key, operation.by, operation, returnResult);
}
