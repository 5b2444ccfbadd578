/** Parses URLs. No error repeats a part of one, because it may contain a password. */

import { existsSync } from "node:fs";
import { unescape } from "node:querystring";

export interface Address {
  host: string;
  port: number;
}

export interface Url {
  seeds: Address[];
  login: { db: number; username: string; password: string };
  /** The name of the master, if the seeds are sentinels. */
  master?: string;
  /** The file of each TLS option. */
  tls?: [option: string, file: string][];
}

const URL = /^(rediss?)(\+sentinel)?:\/\/(?:([^:]*)(?::(.*))?@)?([^/?]+)([^?]*)(?:\?(.*))?$/;
const TLS_FILES = new Map([["ssl_ca_certs", "ca"], ["ssl_certfile", "cert"], ["ssl_keyfile", "key"]]);

export function parseUrl(text: string): Url {
  const [, scheme, sentinel, username = "", password = "", hosts, path = "", query] = URL.exec(String(text).trim()) ?? [];
  if (!hosts) {
    throw new RangeError("the URL must be redis://HOST:PORT, or use rediss://, redis+sentinel:// or rediss+sentinel://");
  }
  const parts = path.split("/").filter(Boolean);
  const db = /^\d+$/.test(parts.at(-1) ?? "") ? Number(parts.pop()) : 0;
  const master = sentinel && unescape(parts.pop() ?? "mymaster");
  if (parts.length > 0 || db > 15) {
    throw new RangeError("the URL's path must be a database from /0 to /15, or /MASTER/DATABASE with Sentinel");
  }
  const files = [...new URLSearchParams(query)].map(([name, file]): [string, string] => {
    const option = TLS_FILES.get(name);
    if (scheme !== "rediss" || !option) {
      throw new RangeError(`the only URL parameters are ${[...TLS_FILES.keys()].join(", ")}, and they need rediss://`);
    }
    if (!existsSync(file)) throw new RangeError(`the URL's ${name} is not a file`);
    return [option, file];
  });
  return {
    seeds: hosts.split(",").map((host) => parseAddress(host, sentinel ? 26379 : 6379)),
    login: { db, username: unescape(username), password: unescape(password) },
    master,
    tls: scheme === "rediss" ? files : undefined,
  };
}

function parseAddress(text: string, defaultPort: number): Address {
  const [, host, digits] = /^(\[[^\]]+\]|[\w.-]+)(?::(\d+))?$/.exec(text.trim()) ?? [];
  const port = Number(digits ?? defaultPort);
  if (!host || port < 1 || port > 65535) throw new RangeError("the URL's hosts must be HOST:PORT, separated by commas");
  return { host: host.replace(/[[\]]/g, ""), port };
}
