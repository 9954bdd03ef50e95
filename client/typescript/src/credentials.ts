import { createHash, createPrivateKey, X509Certificate } from "node:crypto";
import { existsSync, readFileSync, statSync } from "node:fs";
import {
  checkServerIdentity,
  createSecureContext,
  type DetailedPeerCertificate,
  type PeerCertificate,
  type SecureContext,
} from "node:tls";
import { textOf } from "./errors.js";
import { optionsError, type Target } from "./options.js";

/** One consistent set of certificate, key and roots. */
export interface Credentials {
  pem: { cert: string; key: string; ca: string };
  roots: X509Certificate[];
  context: SecureContext;
  trustDomain: string | undefined;
  /**
   * Clients with the same ID share their TLS sessions. A session stands in for the private key and for the checks of
   * the broker, so the ID covers the key, the certificate, the roots and the trust domain.
   */
  id: string;
}

const certificatePattern = /-----BEGIN CERTIFICATE-----.+?-----END CERTIFICATE-----/gs;

/** Reads the files, and returns `current` if nothing has changed. */
export function loadCredentials(target: Target, current?: Credentials): Credentials {
  try {
    const cert = read("certificate", target.cert, target.certFile);
    const ca = read("CA certificate", target.ca, target.caFile);
    if (current?.pem.cert === cert && current.pem.ca === ca) return current;

    const leaf = parse("certificate", cert);
    parse("CA certificate", ca);
    const roots = ca.match(certificatePattern)?.map((root) => new X509Certificate(root)) ?? [];
    const pem = { cert, key: readKey(target, leaf), ca };
    const context = createSecureContext({ ...pem, minVersion: "TLSv1.3" });

    // By default the brokers must be in the client's own trust domain.
    const trustDomain = target.trustDomain || domainOf(leaf.subjectAltName);
    const id = createHash("sha256").update(JSON.stringify({ pem, trustDomain })).digest("hex");
    return { pem, roots, context, trustDomain, id };
  } catch (error) {
    throw optionsError(`load certificates: ${textOf(error)}`);
  }
}

function read(what: string, text: string | Buffer | undefined, file: string | undefined): string {
  const pem = text || (file ? readFileSync(file) : undefined);
  if (!pem) {
    throw new Error(`the ${what} is missing; set WAXWING_CERT, WAXWING_KEY and WAXWING_CA, or select a context`);
  }

  // OpenSSL finds a block only at the start of a line, and files may have been joined without a line end.
  return pem.toString().replace(/(?<=.)-----BEGIN /g, "\n$&");
}

function parse(what: string, pem: string): X509Certificate {
  if (pem.includes("-----BEGIN CERTIFICATE")) return new X509Certificate(pem);
  throw new Error(`the ${what} is not PEM text; the options for file names are certFile, keyFile and caFile`);
}

/** Returns the private key that belongs to the certificate. During a renewal it may still be in KEY.new. */
function readKey({ key, keyFile, keyMode }: Target, leaf: X509Certificate): string {
  const renewing = !key && keyFile && existsSync(`${keyFile}.new`);
  for (const file of renewing ? [`${keyFile}.new`, keyFile] : [key ? undefined : keyFile]) {
    const mustBePrivate = keyMode !== "any" && process.platform !== "win32";
    if (file && mustBePrivate && statSync(file).mode & 0o007) {
      throw new Error(`all users can read the private key; run 'chmod 600 ${file}', or set WAXWING_KEY_MODE=any`);
    }

    const pem = read("private key", key, file);
    if (leaf.checkPrivateKey(createPrivateKey(pem))) return pem;
  }
  throw new Error("the private key does not belong to the certificate");
}

/** Returns all URIs if one of them claims to be a SPIFFE ID. Node escapes the commas within a name. */
function spiffeIds(altNames = ""): string[] {
  const uris = altNames.split(", ").flatMap((name) => (name.startsWith("URI:") ? [name.slice(4)] : []));
  return uris.some((uri) => /spiffe/i.test(uri)) ? uris : [];
}

function domainOf(altNames: string | undefined): string | undefined {
  return /^spiffe:\/\/([^/]+)/.exec(spiffeIds(altNames)[0] ?? "")?.[1];
}

/** Checks the name of a server, and that it is not a client. Without a SPIFFE ID, only the name can be checked. */
export function checkBroker(name: string, cert: PeerCertificate, trustDomain: string | undefined): Error | undefined {
  const mismatch = name.startsWith("cn:") ? checkCommonName(name.slice(3), cert) : checkHost(name, cert);
  const ids = spiffeIds(cert.subjectaltname);
  if (mismatch || ids.length === 0) return mismatch;

  // Several IDs never match, because the pattern allows no space.
  const domain = /^spiffe:\/\/([a-z0-9._-]+)\/broker\/(?!\.\.?$)[\w.-]+$/.exec(ids.join(" "))?.[1];
  if (domain && domain === (trustDomain ?? domain)) return undefined;
  return new Error(`the server is ${ids.join(" and ")}, not spiffe://${trustDomain ?? "TRUST-DOMAIN"}/broker/NODE`);
}

/** Checks that no CA of a server's chain is for another trust domain than its SPIFFE ID, or else the client's. */
export function checkIssuers(cert: PeerCertificate, { roots, trustDomain }: Credentials): Error | undefined {
  const domain = domainOf(cert.subjectaltname) ?? trustDomain;
  if (!domain) return undefined;

  const issuers = issuersOf(cert as DetailedPeerCertificate, roots);
  if (!issuers) return new Error("the server has sent a CA certificate that does not lead to a trusted root");

  for (const issuer of issuers) {
    const units = [issuer.toLegacyObject().subject?.OU ?? []].flat();
    const other = units.find((unit) => unit.startsWith("spiffe://") && unit !== `spiffe://${domain}`);
    if (other) return new Error(`the server must be in spiffe://${domain}, but its CA certifies only ${other}`);
  }
  return undefined;
}

/** Returns when the first certificate of a server's chain expires, or 0 if that chain is unknown. */
export function expiryOf(cert: PeerCertificate, { roots }: Credentials): number {
  const issuers = issuersOf(cert as DetailedPeerCertificate, roots);
  if (!issuers) return 0;

  return Math.min(Date.parse(cert.valid_to), ...issuers.map((issuer) => Date.parse(issuer.validTo)));
}

/**
 * Returns the CAs from a certificate up to a root. Node does not show the chain that OpenSSL has verified, but links
 * the server's certificates by their names. So the signatures are checked again, or a forged CA could hide a real one.
 */
function issuersOf(leaf: DetailedPeerCertificate, roots: X509Certificate[]): X509Certificate[] | undefined {
  const issuers: X509Certificate[] = [];
  for (let link = leaf; ; link = link.issuerCertificate) {
    if (roots.some((root) => root.raw.equals(link.raw))) return issuers;

    const cert = new X509Certificate(link.raw);
    const hasSigned = (ca: X509Certificate) => cert.checkIssued(ca) && cert.verify(ca.publicKey);
    const root = roots.find(hasSigned);
    if (root) return [...issuers, root];
    if (!link.issuerCertificate || link.issuerCertificate === link) return undefined;

    const issuer = new X509Certificate(link.issuerCertificate.raw);
    if (!issuer.ca || !hasSigned(issuer)) return undefined;
    issuers.push(issuer);
  }
}

/**
 * Checks the host against the alternative names. Node would also accept it as the common name, which the CA may not
 * have checked.
 */
function checkHost(host: string, cert: PeerCertificate): Error | undefined {
  return checkServerIdentity(host, { ...cert, subject: { ...cert.subject, CN: "" } });
}

/** Checks a server name `cn:PATTERN`, which may begin with `*`. The certificate must have no other names. */
function checkCommonName(pattern: string, cert: PeerCertificate): Error | undefined {
  const name = cert.subjectaltname || typeof cert.subject.CN !== "string" ? "" : cert.subject.CN;
  const suffix = pattern.replace(/^\*/, "");
  const matches = suffix === pattern ? name === pattern : name !== suffix && name.endsWith(suffix);
  return suffix && matches ? undefined : new Error(`the server's certificate is not only for the name cn:${pattern}`);
}
