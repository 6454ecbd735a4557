import { execFileSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";

/** Makes a key and a self-signed certificate for 127.0.0.1, and returns the paths of the PEM files. */
export function writeCertificate(directory: string): { certificate: string; keystore: string } {
  const [key, certificate, keystore] = [
    `${directory}/key.pem`,
    `${directory}/certificate.pem`,
    `${directory}/keystore.pem`,
  ];
  const request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=ringmain";
  const files = ["-keyout", key, "-out", certificate];
  execFileSync("openssl", [...request.split(" "), "-addext", "subjectAltName=IP:127.0.0.1", ...files], {
    stdio: "pipe",
  });
  writeFileSync(keystore, readFileSync(key, "utf8") + readFileSync(certificate, "utf8"));
  return { certificate, keystore };
}
