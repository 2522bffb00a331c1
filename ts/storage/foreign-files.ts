// Recognizes the files that users mistake for a backup, so that they are not reported as damaged.
import { open } from 'node:fs/promises';
import { EraftError } from '../base/errors.js';

/** Each signature is hexadecimal, and matches the start of a file. */
const FORMATS: readonly (readonly [signature: RegExp, name: string, advice: string])[] = [
  // "REDIS" or "VALKEY", and a digit of the version.
  [/^(5245444953|56414c4b4559)3\d/, 'an RDB file', 'load it into Redis or Valkey, and run eraft import redis://HOST'],
  // A RESP command: "*", a digit, CRLF and "$".
  [/^2a3\d0d0a24/, 'an append-only file of Redis', 'load it into Redis, and run eraft import redis://HOST'],
  // The magic number of bbolt, after a page header of 16 bytes.
  [/^.{32}edda0ced/, 'a snapshot of etcd', 'restore it into etcd, and run eraft import etcd://HOST'],
  // An opening brace and a quote.
  [/^7b22/, 'JSON', 'if it is from eraft export, load it with eraft import'],
  // gzip, zstd, xz, bzip2 and zip.
  [/^(1f8b08|28b52ffd|fd377a585a|425a68|504b0304)/, 'compressed', 'decompress it first'],
  // "ERAFTOB1".
  [
    /^45524146544f4231/,
    'one file of a continuous backup',
    'name its directory in eraft restore or eraft backup verify',
  ],
];
/** The length of the longest signature, which is etcd's. */
const SIGNATURE_BYTES = 20;

/** Returns undefined if the file has no known format, or cannot be read. */
export async function foreignFileError(path: string): Promise<EraftError | undefined> {
  const start = await readStart(path).catch(() => '');
  const [, name, advice] = FORMATS.find(([signature]) => signature.test(start)) ?? [];
  if (advice === undefined) return undefined;
  return new EraftError('ERAFT_CONFIG', { summary: `${path} is not a backup file: it seems to be ${name}`, advice });
}

async function readStart(path: string): Promise<string> {
  const file = await open(path);
  const { buffer, bytesRead } = await file.read(Buffer.alloc(SIGNATURE_BYTES)).finally(() => file.close());
  return buffer.toString('hex', 0, bytesRead);
}
