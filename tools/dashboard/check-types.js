// Usage: node check-types.js FILE…
//
// Reports the type errors of these files only. The `tsc` command would also report those of the exempt files that they import.
import { fileURLToPath } from "node:url";
import ts from "typescript";

const files = process.argv.slice(2);
const directory = fileURLToPath(new URL(".", import.meta.url));
const { config, error } = ts.readConfigFile(`${directory}tsconfig.json`, ts.sys.readFile);
const { options, errors } = ts.parseJsonConfigFileContent(config, ts.sys, directory);
const host = ts.createCompilerHost(options);
const program = ts.createProgram(files, options, host);

const diagnostics = ts.sortAndDeduplicateDiagnostics([
  ...(error ? [error] : errors),
  ...files.flatMap(file => ts.getPreEmitDiagnostics(program, program.getSourceFile(file))),
]);
process.stderr.write(ts.formatDiagnostics(diagnostics, host));
process.exitCode = diagnostics.length ? 1 : 0;
