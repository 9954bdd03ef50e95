import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { readFileSync } from "node:fs";
import { zstdCompressSync } from "node:zlib";
import { startBroker } from "waxwing-mq/testing";
import { Compressor, decompress } from "../dist/compression.js";
import { after, cli, clientOf, root, test } from "./support.mjs";

const broker = await startBroker();
after(broker.stop);

const zeros = (size) => zstdCompressSync(Buffer.alloc(size));

function blobOf(size, frames, codec = 1) {
  const header = Buffer.of(0xc1, codec, 0, 0, 0, 0);
  header.writeUInt32BE(size, 2);
  return Buffer.concat([header, frames]);
}

test("the shared vectors are read", () => {
  const vectors = JSON.parse(readFileSync(`${root}/../../protocol/batch/testdata/compressed.json`));
  assert.ok(vectors.length > 0);
  for (const { blob, records } of vectors) assert.equal(decompress(Buffer.from(blob, "hex")).toString("hex"), records);
});

test("a bad blob is refused", () => {
  for (const [name, blob] of Object.entries({
    "no size": Buffer.of(0xc1, 1),
    "unknown codec": blobOf(100, zeros(100), 2),
    "too short": blobOf(100, zeros(99)),
    "cut off": blobOf(100, zeros(100).subarray(0, -1)),
    "larger than declared": blobOf(100, zeros(50 << 20)),
    ratio: blobOf(1 << 20, zeros(1 << 20)),
  })) {
    assert.throws(() => decompress(blob), Error, name);
  }
});

test("compression resumes after noise", () => {
  const compressor = new Compressor();
  for (let i = 0; i < 1000; i++) {
    const noise = randomBytes(5000);
    assert.equal(compressor.compress(noise), noise);
  }

  const plain = Buffer.alloc(100_000);
  const blobs = Array.from({ length: 128 }, () => compressor.compress(plain));
  assert.equal(blobs[0], plain);
  assert.ok(blobs.at(-1).length < plain.length / 30);
  assert.deepEqual(decompress(blobs.at(-1)), plain);
});

for (const compression of [true, false]) {
  test(`compression: ${compression} decides what is stored`, async (t) => {
    const topic = `compression.${compression}`;
    await clientOf(t, broker, { compression }).publish(topic, Buffer.alloc(1 << 20));
    const { bytes } = JSON.parse(await cli(broker, "topic", "show", topic, "-o", "json"));
    assert.equal(bytes < 1 << 20, compression);
  });
}
