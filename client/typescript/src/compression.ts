// Compressed blobs, as section 3 of PROTOCOL.md describes them.
import { constants, zstdCompressSync, zstdDecompressSync } from "node:zlib";

const tag = 0xc1;
const codecZstd = 1;
const headerBytes = 6; // the tag, the codec, and the size of the plain blob
const paddingMagic = 0x184d2a50; // begins a frame that decoders skip
const ratioMax = 32;
const plainBytesMax = 16 << 20;

const compressBytesMin = 4 << 10; // compressing a smaller batch costs more than it saves
const skippedMax = 127;
const fastest = { params: { [constants.ZSTD_c_compressionLevel]: 1 } };

/** Compresses the batches of one topic. After each batch that does not shrink, it skips more of the next ones. */
export class Compressor {
  #backoff = 0;
  #toSkip = 0;

  /** Returns the compressed blob if that is at least a fifth smaller, and otherwise the plain one. */
  compress(blob: Buffer): Buffer {
    if (blob.length < compressBytesMin) return blob;
    if (this.#toSkip > 0) {
      this.#toSkip--;
      return blob;
    }

    const header = Buffer.of(tag, codecZstd, 0, 0, 0, 0);
    header.writeUInt32BE(blob.length, 2);
    const frame = zstdCompressSync(blob, fastest);

    // Readers refuse a higher ratio.
    const missing = Math.floor(blob.length / ratioMax) + 1 - headerBytes - frame.length;
    const compressed = Buffer.concat(missing > 0 ? [header, frame, padding(missing)] : [header, frame]);

    const paysOff = compressed.length <= blob.length * 0.8;
    this.#backoff = paysOff ? 0 : Math.min(2 * this.#backoff + 1, skippedMax);
    this.#toSkip = this.#backoff;
    return paysOff ? compressed : blob;
  }
}

function padding(bytes: number): Buffer {
  const frame = Buffer.alloc(8 + bytes);
  frame.writeUInt32LE(paddingMagic, 0);
  frame.writeUInt32LE(bytes, 4);
  return frame;
}

/** Returns the plain form of any blob. It throws if the blob is corrupt, or exceeds the protocol's limits. */
export function decompress(blob: Uint8Array): Uint8Array {
  if (blob[0] !== tag) return blob;

  const size = Buffer.from(blob.subarray(0, headerBytes)).readUInt32BE(2);
  if (blob[1] !== codecZstd || size > Math.min(blob.length * ratioMax, plainBytesMax)) {
    throw new RangeError(`a compressed blob of ${blob.length} bytes has codec ${blob[1]} and declares ${size} bytes`);
  }

  // With one chunk for the whole result, Node need not copy it.
  const chunkSize = Math.max(size + 1, constants.Z_MIN_CHUNK);
  const plain = zstdDecompressSync(blob.subarray(headerBytes), { maxOutputLength: size, chunkSize });
  if (plain.length !== size) throw new RangeError(`a compressed blob does not have the ${size} bytes that it declares`);
  return plain;
}
