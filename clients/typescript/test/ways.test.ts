/** The ways to a server: TLS, tokens, proxies, and none at all. */

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { createServer, request } from "node:http";
import { type AddressInfo, connect, createServer as createTcpServer } from "node:net";
import { join } from "node:path";
import { describe, type TestContext, test } from "node:test";
import { Client, defineTask, PermissionDenied, Unauthenticated, Unavailable } from "corndogs-client";
import { startServer } from "corndogs-client/testing";
import { Worker } from "corndogs-client/worker";
import { folder, recorder, until, working } from "./helpers.js";

const double = defineTask<{ n: number }, number>("double", { queue: "mail", keepResult: true });
const doubler = (client: Client) => new Worker(client).handle(double, ({ n }) => 2 * n);
const forEver = { signal: new AbortController().signal };

async function serverWith(t: TestContext, ...args: string[]): Promise<string> {
  const server = await startServer({ args });
  t.after(() => server.stop());
  return server.address;
}

async function doesATask(client: Client): Promise<void> {
  const worker = doubler(client);
  const running = worker.run(forEver);
  try {
    assert.equal(await client.result(await client.submit(double, { n: 21 })), 42);
  } finally {
    await Promise.all([running, worker.stop()]);
  }
}

/** Makes a certificate that is its own CA, and returns the paths of it and of its key. */
function certificate(home: string, name: string): [string, string] {
  const [cert, key] = [join(home, `${name}.crt`), join(home, `${name}.key`)];
  const command = `req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=${name}`.split(" ");
  const extensions = ["-addext", `subjectAltName=DNS:${name}`, "-addext", "basicConstraints=critical,CA:FALSE"];
  execFileSync("openssl", [...command, ...extensions, "-keyout", key, "-out", cert], { stdio: "pipe" });
  return [cert, key];
}

describe("the way to a server", { concurrency: true }, () => {
  test("has TLS, with a certificate on both sides", async (t) => {
    const home = folder(t);
    const [[ca, serverKey], [cert, key]] = [certificate(home, "corndogs.test"), certificate(home, "client")];
    const address = await serverWith(t, "--tls-cert", ca, "--tls-key", serverKey, "--tls-client-ca", cert);
    const tls = { ca: readFileSync(ca), cert: readFileSync(cert, "utf8"), key: readFileSync(key), serverName: "corndogs.test" };
    const log = recorder();
    await doesATask(new Client(address, { tls, logger: log }));
    assert.doesNotMatch(log.lines.join("\n"), /cannot open a stream/);
    for (const wrong of [{ serverName: "other" }, { ca: tls.cert }, { cert: undefined, key: undefined }]) {
      const client = new Client(address, { tls: { ...tls, ...wrong }, retryFor: { milliseconds: 200 }, logger: log });
      await assert.rejects(client.queues.list(), Unavailable);
    }
  });

  test("shows a token", async (t) => {
    const home = folder(t);
    const [tokenFile, access] = [join(home, "token"), join(home, "access.toml")];
    const hash = execFileSync(process.env.CORNDOGS_BIN || "corndogs", ["access", "token", tokenFile], {
      encoding: "utf8",
      stdio: "pipe",
    });
    const may = '[{ roles = ["work", "submit"], queues = ["mail"] }]';
    writeFileSync(access, `[[caller]]\nname = "mailer"\ntokens = ["${hash.trim()}"]\nmay = ${may}\n`);
    const [address, logger] = [await serverWith(t, "--access", access), recorder()];
    const token = readFileSync(tokenFile, "utf8");
    writeFileSync(tokenFile, `\ufeff# as Windows saves it\r\n${token}\r\n`, "utf16le");
    await doesATask(new Client(address, { tokenFile, logger }));
    await assert.rejects(new Client(address, { token }).submit(double, { n: 1 }, { queue: "other" }), PermissionDenied);
    await assert.rejects(new Client(address).submit(double, { n: 1 }), Unauthenticated);
    working(t, doubler(new Client(address, { token: "wrong", logger })));
    await until(() => logger.lines.some((line) => line.includes("rejected this client")));
    await assert.rejects(doubler(new Client(address, { tokenFile: join(home, "none"), logger })).run(forEver), /ENOENT/);
  });

  test("may be a proxy that knows only HTTP/1.1", async (t) => {
    const address = await serverWith(t);
    const proxy = createServer((asked, answer) => {
      const passed = request(`http://${address}${asked.url}`, { method: asked.method, headers: asked.headers }, (response) =>
        response.pipe(answer.writeHead(response.statusCode ?? 502, response.headers)),
      );
      answer.on("close", () => passed.destroy());
      asked.pipe(passed.on("error", () => answer.destroy()));
    });
    await new Promise<void>((resolve) => proxy.listen(0, "127.0.0.1", resolve));
    t.after(() => proxy.close().closeAllConnections());
    const log = recorder();
    await doesATask(new Client(`127.0.0.1:${(proxy.address() as AddressInfo).port}`, { logger: log }));
    assert.match(log.lines.join("\n"), /falling back to polling/);
  });

  for (const hasHttp2 of [true, false]) {
    test(`needs few sockets for many calls, ${hasHttp2 ? "with" : "without"} HTTP/2`, async (t) => {
      const port = Number((await serverWith(t)).split(":")[1]);
      let [open, most] = [0, 0];
      const proxy = createTcpServer((socket) => {
        most = Math.max(most, ++open);
        socket
          .unref()
          .on("error", () => {})
          .on("close", () => open--)
          .once("data", (head) => {
            if (!hasHttp2 && String(head).startsWith("PRI")) return socket.destroy();
            const upstream = connect(port, "127.0.0.1").on("error", () => socket.destroy());
            upstream.write(head);
            return socket.pipe(upstream).pipe(socket);
          });
      });
      await new Promise<void>((resolve) => proxy.listen(0, "127.0.0.1", resolve));
      t.after(() => proxy.close());
      const client = new Client(`127.0.0.1:${(proxy.address() as AddressInfo).port}`);
      const tasks = await Promise.all(Array.from({ length: 200 }, (_, n) => client.submit(double, { n })));
      const results = tasks.map((task) => client.result(task).catch((error) => error.state));
      await client.cancel(tasks.at(-1) ?? "");
      assert.equal(await results.at(-1), "canceled");
      await client.call("CancelTasks", { target: { filter: { queue: "mail" }, everything: true } });
      assert.deepEqual(new Set(await Promise.all(results)), new Set(["canceled"]));
      assert.ok(most < 150, `${most} connections`);
    });
  }

  test("may be cut, and the worker stops all the same", async (t) => {
    const nobody = createServer().on("connection", (socket) => socket.destroy());
    await new Promise<void>((resolve) => nobody.listen(0, "127.0.0.1", resolve));
    t.after(() => nobody.close());
    const log = recorder();
    const worker = working(t, doubler(new Client(`127.0.0.1:${(nobody.address() as AddressInfo).port}`, { logger: log })));
    await until(() => log.lines.some((line) => line.includes("cannot reach a server")));
    await worker.stop();
    assert.doesNotMatch(log.lines.join("\n"), /falling back to polling/);
  });
});
