// Builds the package and the programs that test it. Run by build.sh.

import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { existsSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { buildSync } from "esbuild";

const STAMP = "build/built";
const FOR_NODE = { bundle: true, platform: "node", target: "node26", tsconfigRaw: {}, logLevel: "warning" };

function fingerprint() {
  const folders = ["src", "test", "tools"].flatMap((top) =>
    readdirSync(top, { recursive: true }).map((name) => `${top}/${name}`),
  );
  const files = [...folders, ...readdirSync(".")].filter((name) => /\.(ts|js|json)$/.test(name)).sort();
  return files.reduce((hash, name) => hash.update(name).update(readFileSync(name)), createHash("sha256")).digest("hex");
}

function compile(folder, ...options) {
  const command = ["node_modules/typescript/bin/tsc", "-p", "tsconfig.package.json", "--outDir", folder, ...options];
  execFileSync(process.execPath, command, { stdio: "inherit" });
}

function buildPackage() {
  compile("dist/esm");
  compile("dist/cjs", "--module", "commonjs", "--moduleResolution", "bundler");
  writeFileSync("dist/cjs/package.json", '{ "type": "commonjs", "sideEffects": false }\n');
  writeFileSync("dist/esm/package.json", '{ "type": "module", "sideEffects": false }\n');
  const define = { VERSION: JSON.stringify(JSON.parse(readFileSync("package.json", "utf8")).version) };
  // The thread's program is a text in the package: a file of its own would be left behind by bundlers.
  const [link] = buildSync({ ...FOR_NODE, define, entryPoints: ["src/link/main.ts"], format: "cjs", write: false }).outputFiles;
  writeFileSync("dist/esm/worker/link-source.js", `export const source = ${JSON.stringify(link.text)};\n`);
  writeFileSync("dist/cjs/worker/link-source.js", `exports.source = ${JSON.stringify(link.text)};\n`);
}

function buildPrograms() {
  // They use the package as it is published.
  const options = { ...FOR_NODE, format: "esm", external: ["corndogs-client", "esbuild"] };
  buildSync({
    ...options,
    entryPoints: ["tools/contract.ts", "tools/contract-reader.ts", "tools/ledger-stage.ts"],
    outdir: "build",
  });
  buildSync({ ...options, entryPoints: ["test/*.test.ts"], outdir: "build/test" });
}

const wanted = fingerprint();
if (!existsSync("dist") || !existsSync(STAMP) || readFileSync(STAMP, "utf8") !== wanted) {
  for (const folder of ["dist", "build"]) rmSync(folder, { recursive: true, force: true });
  buildPackage();
  buildPrograms();
  writeFileSync(STAMP, wanted);
}
