// Usage: node check-types.js FILE…
//
// Reports the type errors of these files only. The `tsc` command also reports those of the exempt files that they import.
import { spawnSync } from "node:child_process";
import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";

const files = process.argv.slice(2).map(file => resolve(file));
const modules = join(import.meta.dirname, "node_modules");

using directory = mkdtempDisposableSync(join(modules, ".project-"));
const project = join(directory.path, "tsconfig.json");
writeFileSync(project, JSON.stringify({ extends: join(import.meta.dirname, "tsconfig.json"), files }));
const tsc = spawnSync(join(modules, ".bin/tsc"), ["--project", project, "--pretty", "false"], { encoding: "utf8" });
if (tsc.error) throw tsc.error;

// The later lines of a diagnostic are indented.
const diagnostics = tsc.stdout.split(/^(?=\S)/m).filter(Boolean);
const isExempt = diagnostic => {
  const file = /^(.+\.js)\(\d+,\d+\): /.exec(diagnostic)?.[1];
  return file !== undefined && !files.includes(resolve(file));
};
const errors = diagnostics.filter(diagnostic => !isExempt(diagnostic));
const hasCrashed = tsc.stderr !== "" || tsc.signal !== null || (tsc.status !== 0 && diagnostics.length === 0);
process.stderr.write(errors.join("") + tsc.stderr);
process.exitCode = errors.length || hasCrashed ? 1 : 0;
