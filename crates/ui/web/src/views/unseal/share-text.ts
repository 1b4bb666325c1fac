// Shares as people type them: finds mistakes before anything is sent. crates/crypto/src/shamir.rs has the format.
import { ApiError } from '../../api.ts';
import { texts } from '../../texts.ts';

const words = texts.unseal.share;

/** Ways to write the same 39 bytes: from paper, base64 and hex. */
const FORMATS = [
  { length: 63, digits: '0123456789ABCDEFGHJKMNPQRSTVWXYZ', group: 4 },
  { length: 52, digits: 'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/', group: 1 },
  { length: 78, digits: '0123456789abcdef', group: 1 },
];
const VERSION = 2;
const BYTES = 39;
const CHECKSUM_AT = 37;

/** A share that cannot be right. */
export class ShareError extends ApiError {
  constructor(
    text: string,
    /** Where the mistake is in what was typed: from, to. */
    readonly range?: [number, number],
  ) {
    super(400, [text], '');
  }
}

/** Sends a share that somebody has typed, or none, unless it has a mistake. The caller forgets it once it is accepted. */
export async function sendShare<T>(typed: string, send: (share: string) => Promise<T>): Promise<T> {
  await check(typed);
  try {
    return await send(typed.trim());
  } catch (error) {
    const text = error instanceof ApiError ? error.message : '';
    // Without TLS, browsers have no hash functions: then the node finds the mistake.
    if (text.includes('checksum does not fit')) throw new ShareError(words.wrong);
    if (text.includes('first byte is')) throw new ShareError(words.notAShare);
    throw error;
  }
}

async function check(typed: string): Promise<void> {
  const places = Array.from(typed.matchAll(/\S/g), ({ index }) => index);
  const text = places.map((at) => typed[at]).join('');
  const format = FORMATS.find(({ length }) => length === text.length);
  if (text === '') return;
  if (!format) throw new ShareError(words.length(text.length));
  const values = Array.from(format.length === 52 ? text : plainDigits(text, format.digits), (digit) => format.digits.indexOf(digit));
  const wrongAt = (at: number) => {
    const first = at - (at % format.group);
    const last = Math.min(first + format.group, places.length) - 1;
    const name = format.group > 1 ? words.wrongGroup(first / format.group + 1) : words.wrongCharacter(at + 1);
    return new ShareError(name, [places[first] ?? 0, (places[last] ?? 0) + 1]);
  };
  const unknown = values.indexOf(-1);
  if (unknown >= 0) throw wrongAt(unknown);
  if (!crypto.subtle || (await isShare(values, format.digits.length))) return;
  const mistake = await findMistake(values, format.digits.length);
  if (mistake !== undefined) throw wrongAt(mistake);
  throw new ShareError(bytesOf(values, format.digits.length)[0] === VERSION ? words.wrong : words.notAShare);
}

/** Small and capital letters are the same on paper and in hex; on paper, so are letters that look like a digit. */
function plainDigits(text: string, digits: string): string {
  return digits.includes('Z') ? text.toUpperCase().replace(/[IL]/g, '1').replaceAll('O', '0') : text.toLowerCase();
}

function bytesOf(values: number[], base: number): Uint8Array<ArrayBuffer> {
  const bits = values.map((value) => value.toString(2).padStart(Math.log2(base), '0')).join('');
  return Uint8Array.from({ length: BYTES }, (_, at) => parseInt(bits.slice(8 * at, 8 * at + 8), 2));
}

async function isShare(values: number[], base: number): Promise<boolean> {
  const bytes = bytesOf(values, base);
  const spareBits = values.length * Math.log2(base) - 8 * BYTES;
  if (bytes[0] !== VERSION || (values.at(-1) ?? 0) % 2 ** spareBits !== 0) return false;
  const label = new TextEncoder().encode('conclave share checksum v1');
  const hash = new Uint8Array(await crypto.subtle.digest('SHA-256', new Uint8Array([...label, ...bytes.slice(0, CHECKSUM_AT)])));
  return hash[0] === bytes[CHECKSUM_AT] && hash[1] === bytes[CHECKSUM_AT + 1];
}

/** The only character that, replaced by another, gives a share. That it is another one is possible, but rare: the checksum has 16 bits. */
async function findMistake(values: number[], base: number): Promise<number | undefined> {
  const isFixable = async (at: number) => {
    const others = Array.from({ length: base }, (_, value) => values.map((old, place) => (place === at ? value : old)));
    return (await Promise.all(others.map((other) => isShare(other, base)))).includes(true);
  };
  const fixable = await Promise.all(values.map((_, at) => isFixable(at)));
  return fixable.filter(Boolean).length === 1 ? fixable.indexOf(true) : undefined;
}
