// The types of configuration options. Each type parses a value from a flag, an environment variable or a file, and
// formats it for display.
import { type Labels, objectionToLabels } from '../../base/labels.js';
import { parseHostPort } from '../../transport/address.js';

export type Peers = Readonly<Record<number, string>>;
export type Value = string | number | boolean | Peers | Labels;

export interface Kind {
  /** The placeholder in the help text, as in `--cache-bytes <bytes>`. Empty for a boolean flag. */
  readonly placeholder: string;
  /** If set, the flag may be repeated, and its values are joined with commas. */
  readonly repeats?: true;
  /** @throws Error with a message that describes the expected format and reads as a predicate: "must be a path". */
  parse(value: unknown): Value;
  show(value: Value): string;
}

function textOf(value: unknown, wanted: string): string {
  if (typeof value === 'string' && value !== '') return value;
  throw new Error(`must be ${wanted}`);
}

const plain = (value: Value): string => String(value);

export const text: Kind = { placeholder: '<text>', parse: (value) => textOf(value, 'text'), show: plain };
export const path: Kind = { placeholder: '<path>', parse: (value) => textOf(value, 'a path'), show: plain };
/** A secret is never printed, not even in an error message. */
export const secret: Kind = { placeholder: '<token>', parse: (value) => textOf(value, 'text'), show: () => '(hidden)' };

export const address: Kind = {
  placeholder: '<host:port>',
  parse(value) {
    const given = textOf(value, 'host:port, as in 127.0.0.1:2460');
    try {
      parseHostPort(given);
    } catch {
      throw new Error('must be host:port, as in 127.0.0.1:2460');
    }
    return given;
  },
  show: plain,
};

export const flag: Kind = {
  placeholder: '',
  parse(value) {
    if (typeof value === 'boolean') return value;
    if (value === 'true' || value === '1') return true;
    if (value === 'false' || value === '0') return false;
    throw new Error('must be true or false');
  },
  show: plain,
};

/** @param min - The smallest valid value. Constraints between options are validated by the code that uses them. */
export function integer(least: number, placeholder = '<number>'): Kind {
  const wanted = `must be an integer of at least ${least}`;
  return {
    placeholder,
    parse(value) {
      const number = typeof value === 'number' ? value : /^-?\d+$/.test(String(value)) ? Number(value) : Number.NaN;
      if (!Number.isSafeInteger(number) || number < least) throw new Error(wanted);
      return number;
    },
    show: plain,
  };
}

export const milliseconds = integer(1, '<ms>');

const UNITS: Readonly<Record<string, number>> = { '': 1, KiB: 1024, MiB: 1024 ** 2, GiB: 1024 ** 3 };

/** A size in bytes, such as `67108864` or `64MiB`. */
export function bytes(least: number): Kind {
  return {
    placeholder: '<bytes>',
    parse(value) {
      const [, digits, unit = ''] = /^(-?\d+)\s*(KiB|MiB|GiB)?$/.exec(String(value)) ?? [];
      const number = digits === undefined ? Number.NaN : Number(digits) * (UNITS[unit] ?? Number.NaN);
      if (!Number.isSafeInteger(number) || number < least) {
        throw new Error(`must be a size of at least ${least} bytes, such as 67108864 or 64MiB`);
      }
      return number;
    },
    show(value) {
      const unit = ['GiB', 'MiB', 'KiB'].find((name) => Number(value) > 0 && Number(value) % (UNITS[name] ?? 1) === 0);
      return unit === undefined ? String(value) : `${Number(value) / (UNITS[unit] ?? 1)}${unit}`;
    },
  };
}

export function choice(...names: readonly string[]): Kind {
  return {
    placeholder: `<${names.join('|')}>`,
    parse(value) {
      if (typeof value === 'string' && names.includes(value)) return value;
      throw new Error(`must be one of ${names.join(', ')}`);
    },
    show: plain,
  };
}

/** A peer list: `1=host:port,2=host:port`, or a table with the same pairs in a configuration file. */
export const peers: Kind = {
  placeholder: '<id=host:port,…>',
  parse(value) {
    const found: Record<number, string> = {};
    for (const [name, where] of pairsOf(value, 'id=host:port')) {
      const id = Number(name);
      if (!/^\d+$/.test(name) || id < 1 || id > 0xffff_ffff)
        throw new Error(`contains the invalid node id ${JSON.stringify(name)}; ids are integers from 1 to 4294967295`);
      if (id in found) throw new Error(`lists node ${id} twice`);
      try {
        parseHostPort(where);
      } catch {
        throw new Error(`has the invalid address ${JSON.stringify(where)} for node ${id}; an address must be host:port`);
      }
      found[id] = where;
    }
    return found;
  },
  show: showPairs,
};

/** Node labels: `zone=a,machine=m1`, or a table with the same pairs in a configuration file. */
export const labels: Kind = {
  placeholder: '<name=value>',
  repeats: true,
  parse(value) {
    const found = Object.fromEntries(pairsOf(value, 'name=value'));
    const why = objectionToLabels(found);
    if (why !== undefined) throw new Error(why);
    return found;
  },
  show: showPairs,
};

function showPairs(value: Value): string {
  return Object.entries(value)
    .map(([name, told]) => `${name}=${told}`)
    .join(',');
}

/** @param pairSyntax - The syntax of one pair, such as `name=value`, for error messages. */
function pairsOf(value: unknown, form: string): [string, string][] {
  if (typeof value === 'object' && value !== null && !Array.isArray(value))
    return Object.entries(value).map(([name, told]) => [name, String(told)]);
  if (typeof value !== 'string') throw new Error(`must be a table of ${form.replace('=', ' = "')}"`);
  const parts = value.split(',').filter((part) => part.trim() !== '');
  return parts.map((part) => {
    const at = part.indexOf('=');
    if (at < 0) throw new Error(`must be ${form}, separated by commas`);
    return [part.slice(0, at).trim(), part.slice(at + 1).trim()];
  });
}
