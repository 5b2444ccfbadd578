/** Converts the buffers of a reply to strings. Most are field names, which are faster to look up than to decode. */

const SHORT_BYTES_MAX = 8;
/** Recent short strings, by their hash. */
const recent = new Array<string>(1024).fill("");

/** Changes arrays in place. */
export function withStrings(reply: unknown): unknown {
  if (!Array.isArray(reply)) return Buffer.isBuffer(reply) ? textOf(reply) : reply;
  for (let at = 0; at < reply.length; at++) reply[at] = withStrings(reply[at]);
  return reply;
}

function textOf(bytes: Buffer): string {
  const { length } = bytes;
  if (length > SHORT_BYTES_MAX) return bytes.toString();
  let hash = 0;
  for (let at = 0; at < length; at++) hash = (37 * hash + bytes[at]!) % recent.length;
  const known = recent[hash]!;
  let isEqual = known.length === length;
  for (let at = 0; isEqual && at < length; at++) isEqual = bytes[at]! < 0x80 && bytes[at] === known.charCodeAt(at);
  return isEqual ? known : (recent[hash] = bytes.toString());
}
