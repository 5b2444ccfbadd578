/** Parses URLs. No error repeats a part of one, because it may contain a password. */

import { existsSync } from "node:fs";
import { unescape } from "node:querystring";

export interface Address {
  host: string;
  port: number;
}

export interface Url {
  seeds: Address[];
  login: { db: number; username: string; password: string; connectionName?: string };
  /** The name of the master, if the seeds are sentinels. */
  master?: string;
  tls?: Tls;
}

export interface Tls {
  caFile?: string;
  caDirectory?: string;
  caText?: string;
  certFile?: string;
  keyFile?: string;
  checksHost: boolean;
  passphrase?: string;
  ciphers?: string;
  minVersion?: "TLSv1.2" | "TLSv1.3";
  rejectUnauthorized?: boolean;
}

// The parameters are those of redis-py, so that one URL serves both libraries.
const TLS_PATHS = ["ssl_ca_certs", "ssl_certfile", "ssl_keyfile", "ssl_ca_path"];
const TLS_TEXTS = ["ssl_ca_data", "ssl_password", "ssl_ciphers"];
const TLS = [...TLS_PATHS, ...TLS_TEXTS, "ssl_cert_reqs", "ssl_check_hostname", "ssl_min_version"];
const LOGIN = ["db", "username", "password", "client_name"];
/** Leases and failovers depend on this library's own values of these. */
const IGNORED = [
  ...["socket_timeout", "socket_connect_timeout", "socket_keepalive", "socket_read_size", "health_check_interval"],
  ...["retry_on_timeout", "retry_on_error", "max_connections", "timeout", "lib_name", "lib_version"],
  ...["protocol", "legacy_responses", "decode_responses", "encoding", "encoding_errors"],
];
const PARAMETERS = [...LOGIN, ...TLS, ...IGNORED];
/** A password may contain "?" and a parameter may contain "@", so the first known parameter ends the credentials. */
const NO_QUERY = `(?![?](?:${PARAMETERS.join("|")})=)`;
const CREDENTIALS = `((?:${NO_QUERY}[^:])*)(?::((?:${NO_QUERY}.)*))?@`;
const URL = new RegExp(`^(rediss?)([+]sentinel)?://(?:${CREDENTIALS})?([^/?]+)([^?]*)(?:[?](.*))?$`);

export function parseUrl(text: string): Url {
  const [, scheme, sentinel, username = "", password = "", hosts, path = "", query] =
    URL.exec(String(text).trim()) ?? [];
  if (!hosts) {
    throw new RangeError(
      "the URL must be redis://HOST:PORT, or use rediss://, redis+sentinel:// or rediss+sentinel://",
    );
  }
  const options = Object.fromEntries(new URLSearchParams(query));
  if (Object.keys(options).some((name) => !PARAMETERS.includes(name))) {
    throw new RangeError(`the URL has an unknown parameter; the parameters are ${PARAMETERS.join(", ")}`);
  }
  const parts = path.split("/").filter(Boolean);
  const db = /^\d+$/.test(parts.at(-1) ?? "") ? Number(parts.pop()) : 0;
  const master = sentinel && unescape(parts.pop() ?? "mymaster");
  if (parts.length > 0 || db > 15) {
    throw new RangeError("the URL's path must be a database from /0 to /15, or /MASTER/DATABASE with Sentinel");
  }
  if (options.db !== undefined && !(/^\d+$/.test(options.db) && Number(options.db) <= 15)) {
    throw new RangeError("the URL's db must be from 0 to 15");
  }
  if (scheme !== "rediss" && TLS.some((name) => name in options)) {
    throw new RangeError("the URL's ssl_ parameters need rediss://");
  }
  return {
    seeds: hosts.split(",").map((host) => parseAddress(host, sentinel ? 26379 : 6379)),
    login: {
      db: Number(options.db ?? db),
      username: unescape(username) || (options.username ?? ""),
      password: unescape(password) || (options.password ?? ""),
      connectionName: options.client_name,
    },
    master,
    tls: scheme === "rediss" ? parseTls(options) : undefined,
  };
}

function parseTls(options: Record<string, string>): Tls {
  for (const [name, path] of Object.entries(options)) {
    if (TLS_PATHS.includes(name) && !existsSync(path)) {
      throw new RangeError(`the URL's ${name} is not a ${name === "ssl_ca_path" ? "directory" : "file"}`);
    }
  }
  const { ssl_cert_reqs: required, ssl_min_version: version } = options;
  // Celery spells these values CERT_NONE and so on.
  if (required !== undefined && !/^(cert_)?(none|optional|required)$/i.test(required)) {
    throw new RangeError("the URL's ssl_cert_reqs must be required, optional or none");
  }
  if (version !== undefined && version !== "771" && version !== "772") {
    throw new RangeError("the URL's ssl_min_version must be 771 for TLS 1.2, or 772 for TLS 1.3");
  }
  return {
    caFile: options.ssl_ca_certs,
    caDirectory: options.ssl_ca_path,
    caText: options.ssl_ca_data,
    certFile: options.ssl_certfile,
    keyFile: options.ssl_keyfile,
    checksHost: !/^(0|f|false|n|no)$/i.test(options.ssl_check_hostname ?? ""),
    passphrase: options.ssl_password,
    // Node's defaults apply only to the options that are absent.
    ...(options.ssl_ciphers && { ciphers: options.ssl_ciphers }),
    ...(version && { minVersion: version === "771" ? "TLSv1.2" : "TLSv1.3" }),
    ...(required && { rejectUnauthorized: !/none$/i.test(required) }),
  };
}

function parseAddress(text: string, defaultPort: number): Address {
  const [, host, digits] = /^(\[[^\]]+\]|[\w.-]+)(?::(\d+))?$/.exec(text.trim()) ?? [];
  const port = Number(digits ?? defaultPort);
  if (!host || port < 1 || port > 65535) throw new RangeError("the URL's hosts must be HOST:PORT, separated by commas");
  return { host: host.replace(/[[\]]/g, ""), port };
}
