/** A client's folder of certificates, and its token. No error shows the token. */

import { createPrivateKey, type KeyObject, X509Certificate } from "node:crypto";
import { existsSync, readFileSync, statSync } from "node:fs";
import { join, resolve } from "node:path";
import { createSecureContext, type SecureContext } from "node:tls";

import { InvalidArgumentError, TlsError } from "../errors";

const FILE_BYTES_MAX = 1 << 20;
/** A store keeps less of a name. */
const NAME_LENGTH_MAX = 256;
const TOKEN = /^[!-~]{1,512}$/;
const NO_TOKEN = "is no token: `pinion token create` makes one";
const PEM = /-----BEGIN CERTIFICATE-----[^-]*(-----END CERTIFICATE-----)?/g;

/** What the folder held when it was read. */
export interface Identity {
  readonly context: SecureContext;
  readonly certificate: X509Certificate | undefined;
  readonly token: string | undefined;
  readonly allowsPlain: boolean;
}

/** What a client tells each store about itself. */
export interface Description {
  readonly name: string;
  readonly lowPriority: boolean;
}

export class Credentials {
  readonly description: Description;
  readonly #folder: string;
  readonly #token: string;
  #identity: Identity | undefined;

  /** Takes a client's options. Undefined stands for the variable of the environment. */
  constructor(
    certs: string | undefined,
    token: string | undefined,
    name = "",
    lowPriority = false,
  ) {
    if (typeof name !== "string" || typeof lowPriority !== "boolean") {
      throw new InvalidArgumentError("`name` must be a string, and `lowPriority` a boolean");
    }
    this.description = { name: name.slice(0, NAME_LENGTH_MAX), lowPriority };
    const source = token === undefined ? "PINION_TOKEN" : "the option `token`";
    certs ??= process.env.PINION_CERTS ?? "";
    token ??= process.env.PINION_TOKEN ?? "";
    if (typeof certs !== "string" || typeof token !== "string") {
      throw new InvalidArgumentError("the options `certs` and `token` must be strings");
    }
    this.#token = token.trim();
    if (token && !TOKEN.test(this.#token)) throw new InvalidArgumentError(`${source} ${NO_TOKEN}`);
    if (token && !certs) {
      throw new InvalidArgumentError(
        `${source} is set, but a token is sent only over TLS: give a folder with the cluster's ` +
          "ca.crt as `certs` or PINION_CERTS",
      );
    }
    this.#folder = resolve(certs);
    if (certs) this.#identity = this.load();
  }

  /** Reads the folder again. Returns undefined for a client without TLS. */
  reload(): Identity | undefined {
    if (!this.#identity) return undefined;
    try {
      this.#identity = this.load();
    } catch (error) {
      // A folder that is being changed may be wrong for a moment.
      const { certificate } = this.#identity;
      if (!(error instanceof TlsError) || (certificate && wrongTime(certificate))) throw error;
      process.emitWarning(`earlier certificates stay: ${error.message}`, "PinionWarning");
    }
    return this.#identity;
  }

  private load(): Identity {
    const ca = this.readCertificates("ca.crt").map(String);
    const chain = this.has("tls.crt") ? this.readCertificates("tls.crt") : [];
    const certificate = chain.at(0);
    const own = certificate && { cert: chain.join("\n"), key: this.readKey(certificate) };
    // As at a store, an intermediate in ca.crt is trusted without its root.
    const options = { ca, ...own, minVersion: "TLSv1.3", allowPartialTrustChain: true } as const;
    let context: SecureContext;
    try {
      context = createSecureContext(options);
    } catch (error) {
      throw this.wrong("", `has certificates that cannot be used: ${String(error)}`);
    }
    const token = this.#token || this.readToken();
    return { context, certificate, token, allowsPlain: this.has("allow-plain") };
  }

  private readCertificates(name: string): X509Certificate[] {
    const blocks = this.read(name).match(PEM);
    try {
      if (blocks) return blocks.map((block) => new X509Certificate(block));
    } catch {
      throw this.wrong(name, "has a damaged certificate");
    }
    throw this.wrong(name, "has no certificate in PEM form");
  }

  private readKey(certificate: X509Certificate): string {
    const why = wrongTime(certificate);
    if (why) throw this.wrong("tls.crt", why);
    const pem = this.read("tls.key");
    let key: KeyObject;
    try {
      // Without a passphrase, OpenSSL may ask for one at the terminal.
      key = createPrivateKey({ key: pem, passphrase: "" });
    } catch {
      throw this.wrong("tls.key", "has no private key in PEM form, or only an encrypted one");
    }
    if (certificate.checkPrivateKey(key)) return pem;
    throw this.wrong("tls.key", "does not fit tls.crt: use the key of that certificate");
  }

  private readToken(): string | undefined {
    if (!this.has("token")) return undefined;
    const token = this.read("token").trim();
    if (!TOKEN.test(token)) throw this.wrong("token", NO_TOKEN);
    return token;
  }

  private has(name: string): boolean {
    return existsSync(join(this.#folder, name));
  }

  private read(name: string): string {
    const path = join(this.#folder, name);
    let why = "is no file of at most 1 MiB";
    try {
      const status = statSync(path);
      if (status.isFile() && status.size <= FILE_BYTES_MAX) {
        return readFileSync(path, "utf8").replace(/^\uFEFF/, "");
      }
    } catch (error) {
      const { code } = error as NodeJS.ErrnoException;
      const missing = "is missing: `pinion cert` makes folders of certificates";
      why = code === "ENOENT" ? missing : `cannot be read: ${String(code)}`;
    }
    throw this.wrong(name, why);
  }

  private wrong(name: string, why: string): TlsError {
    return new TlsError(`${join(this.#folder, name)} ${why}`);
  }
}

/** Says why a certificate is not valid now, as the rest of a sentence about it. */
function wrongTime({ validFrom, validTo }: X509Certificate): string | undefined {
  if (Date.now() > Date.parse(validTo)) {
    return `has expired at ${validTo}: renew it with \`pinion cert\``;
  }
  if (Date.now() < Date.parse(validFrom)) {
    return `is not valid before ${validFrom}: check the clocks`;
  }
  return undefined;
}
