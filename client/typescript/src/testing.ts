import { spawn } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { clearTimeout, setTimeout } from "node:timers";
import { substituteCores } from "./core.js";

export interface BrokerOptions {
  /** Default: 1. */
  nodes?: 1 | 3 | 5 | undefined;
  /** The program. Default: WAXWING_BINARY, or `waxwing` on the PATH. */
  binary?: string | undefined;
  /**
   * Until `stop`, the WAXWING_ variables point to this broker, and each client without `servers` starts anew with it,
   * even one that was connected or closed before. `stop` ends their workers. Only one broker can be the default.
   */
  asDefault?: boolean | undefined;
}

export interface Broker extends AsyncDisposable {
  /** For `new Client`. */
  options: { servers: string[]; certFile: string; keyFile: string; caFile: string };
  /** The same settings as environment variables, for other processes. */
  env: Record<"WAXWING_SERVER" | "WAXWING_CERT" | "WAXWING_KEY" | "WAXWING_CA" | "WAXWING_CONFIG_DIR", string>;
  /** The directory with the broker's data and the CA. */
  dir: string;
  nodes: { id: string; pid: number; client: string; https: string; kafka: string }[];
  /** Ends the broker, and removes its directory. */
  stop(): Promise<void>;
}

type Ready = Pick<Broker, "nodes"> & { servers: string[]; cert: string; key: string; ca: string };

const startMs = 120_000;

/** Starts a real broker on free ports. It allows everything, and leaves the user's contexts alone. */
export async function startBroker({ nodes = 1, binary, asDefault }: BrokerOptions = {}): Promise<Broker> {
  const program = binary || process.env.WAXWING_BINARY || "waxwing";
  const dir = mkdtempSync(join(tmpdir(), "waxwing-"));
  const args = ["dev", "-o", "json", "--no-context", "--dir", dir, "--listen", "127.0.0.1:0", "--nodes", `${nodes}`];

  // The user's WAXWING_ variables must not configure this broker.
  const inherited = Object.entries(process.env).filter(([name]) => !name.startsWith("WAXWING_"));
  const child = spawn(program, args, { stdio: ["ignore", "pipe", "pipe"], env: Object.fromEntries(inherited) });
  const kill = () => child.kill();
  process.once("exit", kill);

  // Keep the end of the log, to explain a failed start.
  let log = "";
  child.stderr.on("data", (text) => {
    log = (log + text).slice(-4000);
  });
  const ended = new Promise<string>((resolve) => {
    child.on("error", (error) => resolve(`${error.message}; install waxwing, or set WAXWING_BINARY`));
    child.on("close", () => resolve(log));
  });

  let endDefault: (() => Promise<void>) | undefined;
  let defaultEnded: Promise<void> | undefined;
  const stop = async () => {
    defaultEnded ??= endDefault?.();
    await defaultEnded;

    process.off("exit", kill);
    kill();
    await ended;
    rmSync(dir, { recursive: true, force: true });
  };

  // The broker prints one line of JSON when it is ready. Killing a broker that hangs ends the wait for that line.
  const timer = setTimeout(kill, startMs);
  try {
    const line = await new Promise<string>((resolve, reject) => {
      createInterface(child.stdout).once("line", resolve);
      void ended.then((why) => reject(new Error(`start ${program} dev: ${why}`)));
    });

    const { servers, cert, key, ca, nodes } = JSON.parse(line) as Ready;
    const files = { WAXWING_CERT: cert, WAXWING_KEY: key, WAXWING_CA: ca };
    const env = { WAXWING_SERVER: servers.join(), ...files, WAXWING_CONFIG_DIR: dir };
    const options = { servers, certFile: cert, keyFile: key, caFile: ca };
    if (asDefault) endDefault = makeDefault(env);

    return { options, env, dir, nodes, stop, [Symbol.asyncDispose]: stop };
  } catch (error) {
    await stop();
    throw error;
  } finally {
    clearTimeout(timer);
  }
}

/** Points the process and its clients to a broker. The returned function undoes that. */
function makeDefault(env: Broker["env"]): () => Promise<void> {
  const restoreCores = substituteCores();
  const before = replaceVariables(env);
  return async () => {
    await restoreCores();
    replaceVariables(before);
  };
}

/** Replaces all variables that configure clients, and returns the former ones. */
function replaceVariables(env: NodeJS.ProcessEnv): NodeJS.ProcessEnv {
  const before = Object.entries(process.env).filter(
    ([name]) => name.startsWith("WAXWING_") && name !== "WAXWING_BINARY",
  );
  for (const [name] of before) delete process.env[name];

  Object.assign(process.env, env);
  return Object.fromEntries(before);
}
