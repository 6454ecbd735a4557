import { generateKeyPairSync, sign } from "node:crypto";
import { writeFileSync } from "node:fs";

const { publicKey, privateKey } = generateKeyPairSync("ec", { namedCurve: "P-256" });
const KEY = { alg: "ES256", kid: "test" };

/** Returns the URL of the keys that verify `tokenFor`'s tokens. */
export function writeKeySet(directory: string): string {
  const path = `${directory}/jwks.json`;
  writeFileSync(path, JSON.stringify({ keys: [{ ...publicKey.export({ format: "jwk" }), ...KEY }] }));
  return `file://${path}`;
}

export function tokenFor(sub: string): string {
  const claims = { sub, iss: "issuer", aud: "kafka", exp: Math.floor(Date.now() / 1000) + 3600 };
  const signed = [KEY, claims].map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
  const signature = sign("sha256", Buffer.from(signed), { key: privateKey, dsaEncoding: "ieee-p1363" });
  return `${signed}.${signature.toString("base64url")}`;
}
