import { existsSync, readFileSync } from "node:fs";
import { homedir } from "node:os";
import { dirname, join, resolve as resolvePath } from "node:path";
import { textOf, WaxwingError } from "./errors.js";
import type { Tracing } from "./tracehook.js";

/** A missing option comes from the WAXWING_ variables, or else from the context of the command `waxwing`. */
export interface ClientOptions {
  /** HOST:PORT of the nodes. Default: WAXWING_SERVER. */
  servers?: readonly string[] | string | undefined;
  /** The client follows changes of these files. Default: WAXWING_CERT, WAXWING_KEY and WAXWING_CA. */
  certFile?: string | undefined;
  keyFile?: string | undefined;
  caFile?: string | undefined;
  /** PEM text, in place of a file. */
  cert?: string | Buffer | undefined;
  key?: string | Buffer | undefined;
  ca?: string | Buffer | undefined;
  /** The name in the broker's certificate. Default: WAXWING_SERVER_NAME, or the host that is dialed. */
  serverName?: string | undefined;
  /** The brokers' trust domain. Default: WAXWING_SERVER_TRUST_DOMAIN, or the client's own. */
  trustDomain?: string | undefined;
  /** `any` accepts a key file that all users can read. Default: WAXWING_KEY_MODE, or `private`. */
  keyMode?: "private" | "any" | undefined;
  /**
   * A name from `waxwing context ls`. The variables then fill in only what this context lacks. Default:
   * WAXWING_CONTEXT, or the selected one; the variables come before such a context.
   */
  context?: string | undefined;
  /** Whether the client also reconnects to the nodes that its cluster names. Default: WAXWING_DISCOVERY, or true. */
  discovery?: boolean | undefined;
  /** Milliseconds that a call may take, including all retries. Default: 30,000. */
  timeout?: number | undefined;
  /** The most memory for records that are not yet acknowledged. Default: 64 MiB. */
  bufferBytes?: number | undefined;
  /**
   * Whether batches of 4 KiB or more are compressed with zstd. Turn it off if secrets share a partition with data that
   * an attacker chooses (see SECURITY.md). Default: true.
   */
  compression?: boolean | undefined;
  /**
   * The client publishes for a worker that gets its records from another client. It may then fill a queue that its
   * identity may consume to twice the limit, and gets `limit` beyond that. Default: false.
   */
  worker?: boolean | undefined;
  /**
   * Gets problems that no call reports: failed handlers, lost leases, lost connections. The `cause` of a failed handler
   * is what it has thrown. Default: console.warn, with the stack of that.
   */
  onWarning?: ((warning: WaxwingError) => void) | undefined;
  /** A `Tracer` of `waxwing-mq/otel`, which creates spans for sent records and for handlers. Default: none. */
  tracer?: Tracing | undefined;
}

export interface Server {
  host: string;
  port: number;
}

export function nameOf({ host, port }: Server): string {
  return `${host}:${port}`;
}

export type Target = Omit<ClientOptions, "servers"> & { servers: Server[] };

type Setting =
  "cert" | "key" | "ca" | "server_name" | "server_trust_domain" | "key_mode" | "workload_api" | "discovery";
type Context = { servers?: string[] } & { [name in Setting]?: string };

/** Fills in missing options from the environment and the context, and checks the result. */
export function resolveTarget(options: ClientOptions, warn: (warning: WaxwingError) => void): Target {
  checkNotEmpty(options, targetOptions);

  // Complete options are not mixed with settings that were meant for other brokers.
  const hasCredentials =
    (options.cert || options.certFile) && (options.key || options.keyFile) && (options.ca || options.caFile);
  const complete = options.servers && hasCredentials && !options.context;
  const variables = complete ? {} : process.env;
  checkNotEmpty(variables, targetVariables);

  // Next to a server, an empty context cannot lead elsewhere.
  if (!variables.WAXWING_SERVER) checkNotEmpty(variables, ["WAXWING_CONTEXT"]);

  const context = complete ? {} : readContext(options.context || variables.WAXWING_CONTEXT);
  const env = options.context ? withoutSettingsOf(context, variables) : variables;
  const setting = (name: Setting) => env[`WAXWING_${name.toUpperCase()}`] || context[name];

  const servers = String(options.servers || env.WAXWING_SERVER || context.servers || "");
  const keyMode = options.keyMode || setting("key_mode") || "private";
  if (!servers) {
    throw optionsError("no servers; set WAXWING_SERVER, or select a context with 'waxwing context use NAME'");
  }
  if (keyMode !== "private" && keyMode !== "any") throw optionsError(`key mode "${keyMode}": use private or any`);

  checkBoolean("worker", options.worker ?? false);

  if (env.WAXWING_CONTEXT && env.WAXWING_SERVER && !options.servers && !hasServers(context, servers)) {
    warn(
      optionsError(
        `WAXWING_SERVER names ${servers}, which is used, but the context ${env.WAXWING_CONTEXT} of WAXWING_CONTEXT ` +
          "has other servers; unset one of the two",
      ),
    );
  }

  const fromApi = env.WAXWING_WORKLOAD_API || (context.workload_api && !env.WAXWING_CERT);
  if (fromApi && !options.cert && !options.certFile) {
    throw optionsError("this client cannot use the SPIFFE Workload API; let spiffe-helper write files, and name those");
  }

  // A setting for a file may hold the PEM text itself.
  const keyFile = options.keyFile || setting("key");
  const certFile = options.certFile || setting("cert");
  const caFile = options.caFile || setting("ca");
  const pem = (name: string | undefined) => (name?.includes("-----BEGIN") ? name : undefined);

  // Any other secret would be taken for a file name, and the error about that file would reveal it.
  const files = { cert: certFile, key: keyFile, ca: caFile };
  for (const name of ["cert", "key", "ca"] as const) {
    const file = files[name];
    const mayBeSecret = file && file.length >= 12 && !pem(file) && !/\.(key|pem|crt)$/.test(file);
    if (!options[name] && mayBeSecret && !existsSync(file)) {
      throw optionsError(`the ${name} is neither a file nor PEM text; if it is base64, decode it`);
    }
  }

  return {
    ...options,
    servers: servers.split(",").map(configuredServer),
    certFile,
    keyFile,
    caFile,
    cert: options.cert || pem(certFile),
    key: options.key || pem(keyFile),
    ca: options.ca || pem(caFile),
    serverName: options.serverName || setting("server_name"),
    trustDomain: options.trustDomain || setting("server_trust_domain"),
    keyMode,
    discovery: discoveryOf(options.discovery, setting("discovery") || "on"),
  };
}

/** These say which cluster the client reaches, and as whom. */
const targetOptions = ["context", "servers", "cert", "key", "ca", "certFile", "keyFile", "caFile"];
const targetVariables = ["CONFIG_DIR", "SERVER", "CERT", "KEY", "CA", "WORKLOAD_API"].map((name) => `WAXWING_${name}`);

/** In place of an empty setting, a variable or the selected context would count, which may name another cluster. */
function checkNotEmpty(settings: object, names: string[]): void {
  for (const [name, value] of Object.entries(settings)) {
    if (names.includes(name) && value?.length === 0) {
      throw optionsError(`${name} is empty; give it a value, or do not set it`);
    }
  }
}

/** Together these settings say who the client is. */
const credentials = ["cert", "key", "workload_api"];

/** Leaves out the variables for what a context has, because they may be meant for another cluster. */
function withoutSettingsOf(context: Context, env: NodeJS.ProcessEnv): NodeJS.ProcessEnv {
  const settings = Object.entries(context).flatMap(([name, value]) => (String(value ?? "") ? [name] : []));
  if (settings.some((name) => credentials.includes(name))) settings.push(...credentials);

  const variables = settings.map((name) => (name === "servers" ? "WAXWING_SERVER" : `WAXWING_${name.toUpperCase()}`));
  return Object.fromEntries(Object.entries(env).filter(([name]) => !variables.includes(name)));
}

/** Reports whether each server of a list is one of the context's, or the context has none. */
function hasServers(context: Context, list: string): boolean {
  const namesOf = (servers: string) => servers.split(",").map((text) => nameOf(configuredServer(text)));
  const own = String(context.servers ?? "");
  return !own || namesOf(list).every((name) => namesOf(own).includes(name));
}

/** Plain JavaScript may pass the text "false", which would count as true. */
export function checkBoolean(name: string, value: unknown): boolean {
  if (typeof value !== "boolean") throw optionsError(`${name} "${value}": use true or false`);
  return value;
}

function discoveryOf(option: unknown, setting: string): boolean {
  if (typeof option === "boolean") return option;
  if (option !== undefined) throw optionsError(`discovery "${option}": use true or false`);
  if (setting !== "on" && setting !== "off") throw optionsError(`discovery "${setting}": use on or off`);
  return setting === "on";
}

function configuredServer(text: string): Server {
  const server = parseServer(text.trim(), "7420");
  if (!server) throw optionsError(`the server "${text}" is not HOST:PORT`);
  return server;
}

export function parseServer(text: string, defaultPort?: string): Server | undefined {
  const [, host = text, port = defaultPort] = /^(\[.*\]|[^:]*):(\d+)$/.exec(text) ?? [];
  if (!host || !port || host.includes("/") || Number(port) > 65535) return undefined;
  return { host: host.replace(/^\[|\]$/g, ""), port: Number(port) };
}

function readContext(name: string | undefined): Context {
  let all: { version: number; current?: string; contexts?: Record<string, Context> } = { version: 1 };
  let file = "";
  try {
    file = join(process.env.WAXWING_CONFIG_DIR || join(userConfigDir(), "waxwing"), "contexts.json");
    all = JSON.parse(readFileSync(file, "utf8"));
  } catch (error) {
    const missing = !file || (error as NodeJS.ErrnoException).code === "ENOENT"; // a user may have no home
    if (!missing) throw optionsError(`${file}: ${textOf(error)}; correct or remove the file`);
  }
  if (all.version !== 1) throw optionsError(`${file} has format version ${all.version}; this client knows 1`);

  const chosen = name || all.current;
  const context = chosen ? all.contexts?.[chosen] : {};
  if (!context) throw optionsError(`context "${chosen}" does not exist; see: waxwing context ls`);

  // File names in a context are relative to the folder of contexts.json.
  for (const key of ["cert", "key", "ca"] as const) {
    if (context[key]) context[key] = resolvePath(dirname(file), context[key]);
  }
  return context;
}

function userConfigDir(): string {
  if (process.platform === "win32") return process.env.APPDATA ?? homedir();
  if (process.platform === "darwin") return join(homedir(), "Library", "Application Support");
  return process.env.XDG_CONFIG_HOME || join(homedir(), ".config");
}

export function optionsError(text: string): WaxwingError {
  return new WaxwingError("options", text);
}
