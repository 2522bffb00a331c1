// Generates TypeScript and Rust from proto/command-kinds.txt, whose comments describe its columns. proto.mjs writes the
// files.
import { block, file, pascalCase, rowsOf } from './lib/tables.mjs';

const SOURCE = 'command-kinds.txt';

/** The valid cells of each column, as a regular expression. */
const COLUMNS = {
  name: '[a-z]\\w*',
  number: '[1-9]\\d*',
  key: 'key|optional|none|range',
  operand: '-|\\w+\\??',
  access: 'read|write|anyone|acl-scope|admin|node|txn-step',
  changes: 'key|range|any',
  addsData: 'yes|no|by-parts|by-parent',
  crossShard: 'yes|no',
};

/** The compilers reject a name or a number that occurs twice. */
function parseKind(cells) {
  const entries = Object.entries(COLUMNS).map(([column, pattern], i) => {
    if (new RegExp(`^(${pattern})$`).test(cells[i] ?? '-')) return [column, cells[i]];
    throw new Error(`proto/${SOURCE}: ${cells[0]}: ${column} must match ${pattern}. Two spaces separate the columns`);
  });
  return Object.fromEntries(entries);
}

function typeScriptSpec({ number, key, operand, access, changes, addsData, crossShard }) {
  const fields = [
    `key: '${key}'`,
    `operand: ${operand && `'${operand.replace('?', '')}'`}`,
    `isOperandRequired: ${operand?.endsWith('?') === false}`,
    `access: '${access}'`,
    `changes: '${changes}'`,
    `addsDataToKey: ${addsData === 'yes' || addsData === 'by-parent'}`,
    `mayCrossShards: ${crossShard === 'yes'}`,
  ];
  return `  ${number}: { ${fields.join(', ')} },`;
}

function typeScript(kinds) {
  const numbers = kinds.map(({ name, number }) => `  ${name}: ${number},`);
  return file(
    SOURCE,
    block('export const COMMAND = {', numbers, '} as const;'),
    block('export const KIND_TABLE = {', kinds.map(typeScriptSpec), '} as const;'),
  );
}

function rust(kinds) {
  const variant = ({ name }) => `Kind::${pascalCase(name)}`;
  const constantName = (name) => name.replaceAll(/[A-Z]/g, '_$&').toUpperCase();
  const constants = kinds.map(({ name, number }) => `    pub const ${constantName(name)}: u8 = ${number};`);
  const variants = kinds.map(({ name, number }) => `    ${pascalCase(name)} = ${number},`);
  const arms = kinds.map((kind) => `            ${kind.number} => Some(${variant(kind)}),`);
  const method = (signature, body) => `    #[inline]\n    pub fn ${signature} {\n        ${body}\n    }`;
  const predicate = (name, holds) =>
    method(`${name}(self) -> bool`, `matches!(self, ${kinds.filter(holds).map(variant).join(' | ')})`);
  const methods = [
    method(
      'from_number(number: u8) -> Option<Kind>',
      block('match number {', arms, '            _ => None,\n        }'),
    ),
    predicate('has_key', ({ key }) => key !== 'none'),
    predicate('requires_key', ({ key }) => key === 'key'),
    predicate('is_range', ({ key }) => key === 'range'),
    predicate('is_txn_step', ({ access }) => access === 'txn-step'),
    predicate('may_add_data', ({ addsData }) => addsData === 'yes' || addsData === 'by-parts'),
    predicate('may_cross_shards', ({ crossShard }) => crossShard === 'yes'),
  ];
  return file(
    SOURCE,
    block('/// The values of `CommandHeader.kind`.\npub mod kind {', constants, '}'),
    block('#[derive(Clone, Copy, PartialEq, Eq)]\n#[repr(u8)]\npub enum Kind {', variants, '}'),
    block('impl Kind {', [methods.join('\n\n')], '}'),
  );
}

/** Returns the contents of the generated file of each language. */
export function generateCommandKinds(text) {
  const kinds = rowsOf(text).map(parseKind);
  return { typeScript: typeScript(kinds), rust: rust(kinds) };
}
