// Writes index.html, app.js, app.css and favicon.svg to the folder that the argument names.
import { cp, readFile } from "node:fs/promises";
import { resolve } from "node:path";
import { build } from "esbuild";

const root = import.meta.dirname;
const outdir = resolve(process.argv[2] ?? "dist");

async function notices(packages) {
  const texts = await Promise.all(packages.map((name) => readFile(`${root}/node_modules/${name}/LICENSE`, "utf8")));
  return packages.map((name, index) => `/*! ${name}\n\n${texts[index].trim()}\n*/`).join("\n");
}

const { dependencies } = JSON.parse(await readFile(`${root}/package.json`, "utf8"));
await build({
  absWorkingDir: root,
  entryPoints: { app: "src/main.tsx" },
  outdir,
  bundle: true,
  minify: true,
  lineLimit: 500,
  format: "esm",
  target: ["chrome123", "firefox124", "safari17.5"],
  footer: { js: await notices(Object.keys(dependencies)), css: await notices(["uplot"]) },
  logLevel: "warning",
});
await cp(`${root}/static`, outdir, { recursive: true });
