// The text form in which the command line and the web console show and accept tuple keys: the namespace, if there is
// one, and then an array, as in `order/["ada", 2, 7n, true, null, 0x00ff]`.
//
// The stored form is FoundationDB's tuple encoding, in which each element starts with a type code. The tuple codec
// (ts/client/codecs.ts) uses a library for it, which does not run in a browser.

const CODE = { null: 0x00, bytes: 0x01, string: 0x02, zero: 0x14, double: 0x21, false: 0x26, true: 0x27 };
/** An integer's code is that of zero, plus or minus its length in bytes. From this length on, a length byte follows. */
const LONG_INTEGER_BYTES = 9;
/** How many positions in a key are tried as the start of its tuple. Each attempt decodes the rest of the key. */
const STARTS_MAX = 4;
/** A control character other than a tab or line break, or the replacement for bytes that are not UTF-8. */
const NOT_TEXT = /[^\P{Cc}\t\n\r]|\ufffd/u;
/** The characters that are escaped in the text form: unprintable ones, and all white space except the space. */
const INVISIBLE = /[\p{C}\p{Default_Ignorable_Code_Point}]|(?! )\p{Z}/gu;
/** A namespace ends with a separator, so that `tags[1]` is not a tuple. */
const TUPLE_TEXT = /^((?:[^[\\\p{C}]*[^[\\\p{C}\p{L}\p{N}])?)\[(.*)\]$/su;
/** A quoted string or a bare word, with the comma after it. A trailing comma does not match. */
const ELEMENT = /\s*("(?:[^"\\]|\\.)*"|[^\s,"]+)\s*(?:,(?!\s*$)|$)/gy;
const NUMBER = /^-?(?:\d+(?:\.\d+)?(?:e[+-]?\d+)?|Infinity)$/;

const utf8 = (text: string): number[] => [...new TextEncoder().encode(text)];
const textOf = (bytes: readonly number[]): string =>
  new TextDecoder('utf-8', { ignoreBOM: true }).decode(Uint8Array.from(bytes));
const toHex = (bytes: readonly number[]): string => bytes.map((byte) => byte.toString(16).padStart(2, '0')).join('');
const fromHex = (hex: string): number[] => (hex.match(/../g) ?? []).map((pair) => Number.parseInt(pair, 16));
const invert = (bytes: readonly number[]): number[] => bytes.map((byte) => byte ^ 0xff);
const flipSign = ([first = 0, ...rest]: readonly number[]): number[] => [first ^ 0x80, ...rest];
/** Strings and byte strings end with 0x00, so a zero within them is escaped as 0x00 0xff. */
const terminated = (bytes: readonly number[]): number[] => [
  ...bytes.flatMap((byte) => (byte === 0 ? [0, 0xff] : byte)),
  0,
];

/** Returns the stored key for the text form of a tuple, or undefined for any other text. */
export function parseTupleKey(text: string): Uint8Array | undefined {
  const [, namespace = '', list] = TUPLE_TEXT.exec(text) ?? [];
  if (list === undefined) return undefined;
  const matches = [...list.matchAll(ELEMENT)];
  if (matches.map(([match]) => match).join('') !== list) return undefined;
  const elements = matches.map(([, element = '']) => encodeElement(element));
  return elements.every((bytes) => bytes !== undefined)
    ? Uint8Array.from([utf8(namespace), ...elements].flat())
    : undefined;
}

function encodeElement(text: string): number[] | undefined {
  if (text === 'null' || text === 'false' || text === 'true') return [CODE[text]];
  if (/^0x(?:[\da-f]{2})*$/i.test(text)) return [CODE.bytes, ...terminated(fromHex(text.slice(2)))];
  // The length byte allows 255 bytes, which hold every integer of up to 614 digits.
  if (/^-?\d{1,614}n$/.test(text)) return encodeInteger(BigInt(text.slice(0, -1)));
  if (NUMBER.test(text)) {
    // An integer that would be rounded is probably a bigint without its `n`.
    if (/^-?\d{16,}$/.test(text) && String(Number(text)) !== text) return undefined;
    const view = new DataView(new ArrayBuffer(8));
    view.setFloat64(0, Number(text) + 0); // Adding 0 normalizes -0, as the codec does.
    // Both transformations make the bytes of doubles sort in numeric order.
    return [CODE.double, ...(Number(text) < 0 ? invert : flipSign)([...new Uint8Array(view.buffer)])];
  }
  try {
    const value: unknown = JSON.parse(text);
    return typeof value === 'string' && !/\p{Cs}/u.test(value) ? [CODE.string, ...terminated(utf8(value))] : undefined;
  } catch {
    return undefined;
  }
}

function encodeInteger(value: bigint): number[] {
  const hex = (value < 0n ? -value : value).toString(16);
  const magnitude = value === 0n ? [] : fromHex(hex.length % 2 === 0 ? hex : `0${hex}`);
  const offset = Math.min(magnitude.length, LONG_INTEGER_BYTES);
  const body = offset === LONG_INTEGER_BYTES ? [magnitude.length, ...magnitude] : magnitude;
  return value < 0n ? [CODE.zero - offset, ...invert(body)] : [CODE.zero + offset, ...body];
}

/** Returns the text form of a key, or undefined unless it is a tuple that `parseTupleKey` turns into the same bytes. */
export function formatTupleKey(key: Uint8Array): string | undefined {
  const bytes = [...key];
  // Text is never shown as a tuple, although `&` and `'` alone are the tuples [false] and [true].
  if (!NOT_TEXT.test(textOf(bytes))) return undefined;
  // A namespace may contain the codes that are printable, so the tuple does not always start at the first code.
  const starts = bytes.flatMap((byte, i) => (byte < 0x20 || Object.values(CODE).includes(byte) ? i : []));
  for (const start of starts.slice(0, STARTS_MAX)) {
    const elements = decodeElements(bytes.slice(start));
    if (elements === undefined || elements.every((element) => element === 'null')) continue;
    const text = `${textOf(bytes.slice(0, start))}[${elements.join(', ')}]`;
    if (text.search(INVISIBLE) < 0 && parseTupleKey(text)?.join() === key.join()) return text;
  }
  return undefined;
}

/** Consumes `bytes`. It accepts some malformed tuples, which `formatTupleKey` detects by encoding the result again. */
function decodeElements(bytes: number[]): string[] | undefined {
  const elements: string[] = [];
  for (let code = bytes.shift(); code !== undefined; code = bytes.shift()) {
    const element = decodeElement(code, bytes);
    if (element === undefined) return undefined;
    elements.push(element);
  }
  return elements;
}

function decodeElement(code: number, bytes: number[]): string | undefined {
  if (code === CODE.bytes) return `0x${toHex(takeTerminated(bytes))}`;
  if (code === CODE.string) return JSON.stringify(textOf(takeTerminated(bytes))).replace(INVISIBLE, escapeCodeUnits);
  if (code === CODE.double && bytes.length >= 8) {
    const stored = bytes.splice(0, 8);
    const plain = Uint8Array.from((stored[0] ?? 0) < 0x80 ? invert(stored) : flipSign(stored));
    return String(new DataView(plain.buffer).getFloat64(0));
  }
  const offset = Math.abs(code - CODE.zero);
  if (offset > LONG_INTEGER_BYTES) return (['null', 'false', 'true'] as const).find((name) => CODE[name] === code);
  const take = (count: number): number[] =>
    code < CODE.zero ? invert(bytes.splice(0, count)) : bytes.splice(0, count);
  const magnitude = take(offset === LONG_INTEGER_BYTES ? (take(1)[0] ?? 0) : offset);
  return `${code < CODE.zero ? '-' : ''}${BigInt(`0x0${toHex(magnitude)}`)}n`;
}

function takeTerminated(bytes: number[]): number[] {
  const end = bytes.findIndex((byte, i) => byte === 0 && bytes[i + 1] !== 0xff);
  const escaped = bytes.splice(0, end < 0 ? bytes.length : end + 1).slice(0, -1);
  return escaped.filter((_, i) => escaped[i - 1] !== 0);
}

function escapeCodeUnits(text: string): string {
  return text.replace(/./gs, (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`);
}
