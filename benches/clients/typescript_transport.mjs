// Compares the TypeScript client with and without each of its fast paths, in alternating rounds.
//
// clients/typescript/build.sh && CORNDOGS_BIN=target/release/corndogs node benches/clients/typescript_transport.mjs [ROUNDS]

import assert from "node:assert/strict";
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { startServer } from "../../clients/typescript/dist/esm/testing/index.js";

const ROUNDS = Number(process.argv[2] ?? 9);
const WARM_UP_ROUNDS = 2;
const NODE_HTTP = `
import { Agent, request } from "node:http";
export function socketPool() {
  const agent = new Agent({ keepAlive: true });
  return (origin, path, headers, body) => {
    const sent = request(origin + path, { method: "POST", agent, headers }).end(body);
    const response = new Promise((resolve, reject) => sent.on("error", reject).on("response", (received) => {
      let body = "";
      received.setEncoding("utf8").on("data", (chunk) => (body += chunk));
      received.on("end", () => resolve({ status: received.statusCode, body }));
    }));
    return { response, cancel: () => sent.destroy() };
  };
}`;
const COMPARISONS = [
  { name: "with node:http", callers: 1, submits: 1000, file: "socket-pool.js", edit: () => NODE_HTTP },
  {
    name: "without splitting",
    callers: 64,
    submits: 6400,
    file: "shared-submits.js",
    edit: (code) => code.replace(/(MIN_SUBMITS_TO_SPLIT =) \d+/, "$1 Infinity"),
  },
];

/** Loads a copy of the package, optionally with one file edited, and returns a function that submits a task. */
async function load(address, { file, edit } = {}) {
  const copy = mkdtempSync(join(tmpdir(), "corndogs-bench-"));
  cpSync(new URL("../../clients/typescript/dist/esm", import.meta.url), copy, { recursive: true });
  if (file) {
    const path = join(copy, "transport", file);
    const code = readFileSync(path, "utf8");
    assert.notEqual(edit(code), code);
    writeFileSync(path, edit(code));
  }
  const { Client, defineTask } = await import(join(copy, "index.js"));
  rmSync(copy, { recursive: true });
  const [client, mail] = [new Client(address), defineTask("mail")];
  return () => client.submit(mail, { order: 7 });
}

async function measure(submit, { callers, submits }) {
  const [cpu, began] = [process.cpuUsage(), performance.now()];
  const caller = async () => {
    for (let done = 0; done < submits / callers; done++) await submit();
  };
  await Promise.all(Array.from({ length: callers }, caller));
  const { user, system } = process.cpuUsage(cpu);
  return { cpu: (user + system) / submits, rate: (1000 * submits) / (performance.now() - began) };
}

function summary(rounds, field) {
  const sorted = rounds.slice(WARM_UP_ROUNDS).map((round) => Math.round(round[field]));
  sorted.sort((a, b) => a - b);
  return `${sorted[sorted.length >> 1]} (${sorted[0]} to ${sorted.at(-1)})`;
}

const server = await startServer();
try {
  for (const comparison of COMPARISONS) {
    const variants = [
      { name: "unchanged", submit: await load(server.address), rounds: [] },
      { name: comparison.name, submit: await load(server.address, comparison), rounds: [] },
    ];
    for (let round = 0; round < WARM_UP_ROUNDS + ROUNDS; round++) {
      for (const { submit, rounds } of variants) rounds.push(await measure(submit, comparison));
    }
    for (const { name, rounds } of variants) {
      console.log(`callers: ${comparison.callers}, ${name}: ${summary(rounds, "rate")} submits/s, ${summary(rounds, "cpu")} µs of client CPU each`);
    }
  }
} finally {
  await server.stop();
}
