// Follows each guide on a new broker: its commands and its TypeScript examples. CONTRIBUTING.md has the rules.
import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { startBroker } from "waxwing-mq/testing";
import { after, binary, exec, node, root, test } from "./support.mjs";

const guides = join(root, "../../docs/guides");
const tutorialAdmin = "spiffe://example.org/client/admin"; // The guides show this identity.
const devAdmin = "spiffe://dev.waxwing.local/client/me";
const isExample = (block) => block.language === "ts";

function blocksOf(page) {
  const matches = readFileSync(join(guides, page), "utf8").matchAll(/^ *```(\w*)\n(.*?)^ *```$/gms);
  return [...matches].map(([, language, text], i) => ({ language, text, name: `${page}-${i}` }));
}

const frames = blocksOf("connecting.md").filter(isExample);
const pages = readdirSync(guides).filter((page) => page !== "connecting.md" && blocksOf(page).some(isExample));
assert.equal(frames.length, 1);
assert.ok(pages.length >= 5, `only these guides have examples: ${pages}`);

// One run of the strict compiler turns all examples into JavaScript.
const cwd = mkdtempSync(join(tmpdir(), "waxwing-guides-"));
after(() => rmSync(cwd, { recursive: true }));
mkdirSync(join(cwd, "node_modules"));
symlinkSync(root, join(cwd, "node_modules/waxwing-mq"));
symlinkSync(join(root, "node_modules/@opentelemetry"), join(cwd, "node_modules/@opentelemetry"));

for (const { name, text } of pages.flatMap(blocksOf).filter(isExample)) {
  const source = frames[0].text.replace("// your code", () => text);
  writeFileSync(join(cwd, `${name}.mts`), source);
}

const compilerOptions = {
  strict: true,
  module: "node16",
  target: "es2022",
  lib: ["es2022", "esnext.disposable"],
  types: ["node"],
  typeRoots: [join(root, "node_modules/@types")],
};
writeFileSync(join(cwd, "tsconfig.json"), JSON.stringify({ compilerOptions }));
const tsc = join(root, "node_modules/typescript/lib/tsc.js");
await exec(process.execPath, [tsc], { cwd }).catch((error) => assert.fail(error.stdout));

async function runCommands(commands, env) {
  for (let command of commands.trim().split("\n")) {
    // The responder may still be connecting.
    if (command.startsWith("waxwing req ")) {
      command = `for i in $(seq 600); do ${command} && exit; sleep 0.1; done; exit 1`;
    }
    await exec("sh", ["-c", `waxwing() { command "$BINARY" "$@"; }; ${command}`], { env });
  }
}

for (const page of pages) {
  test(`the examples of ${page} print what it shows`, async (t) => {
    const broker = await startBroker();
    t.after(broker.stop);
    const env = { ...process.env, ...broker.env, BINARY: binary };
    const blocks = blocksOf(page);
    const services = [];

    for (const [i, block] of blocks.entries()) {
      if (block.language === "") await runCommands(block.text, env);
      if (!isExample(block)) continue;

      const shown = blocks.slice(i).find(({ language }) => language === "text").text;
      const want = shown.replaceAll(tutorialAdmin, devAdmin);
      const args = [`${block.name}.mjs`];
      if (/\.(consume|respond)\(/.test(block.text)) {
        services.push({ service: node(t, args, broker.env, cwd), want });
      } else {
        assert.deepEqual(await exec(process.execPath, args, { cwd, env }), { stdout: want, stderr: "" });
      }
    }

    for (const { service, want } of services) {
      for (const line of want.trim().split("\n")) assert.equal(await service.line(), line);
      service.kill("SIGTERM");
      assert.equal((await service.exit).code, 0);
    }
  });
}
