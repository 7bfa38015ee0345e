// Preloaded to skip the excluded tests. --test-skip-pattern would omit them from the report, which must show that each exclusion matches.

const { basename } = require("node:path");
const tests = require("node:test");

const excluded = new RegExp(`^(?:${process.env.COMPATIBILITY_EXCLUDED})$`);
const file = basename(process.argv[1] ?? "", ".js");

for (const key of ["test", "it"]) {
  const define = tests[key];
  const filtered = (name, ...rest) => (excluded.test(`${file}::${name}`) ? define.skip(name) : define(name, ...rest));
  tests[key] = Object.assign(filtered, define);
}
