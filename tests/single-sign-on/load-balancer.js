// Terminates TLS on loopback, and sends each request to the next proxy. Usage: node load-balancer.js PORT PROXY_PORT…
import { readFileSync } from "node:fs";
import { request as forward } from "node:http";
import { createServer } from "node:https";

const [port, ...proxyPorts] = process.argv.slice(2).map(Number);
const maxHeaderSize = 64 * 1024;
let count = 0;

createServer({ cert: readFileSync("tls.crt"), key: readFileSync("tls.key"), maxHeaderSize }, (request, response) => {
  const { method, headers, url: path } = request;
  const target = { host: "127.0.0.1", port: proxyPorts[count++ % proxyPorts.length], method, headers, path, maxHeaderSize };
  const upstream = forward(target, reply => reply.pipe(response.writeHead(reply.statusCode, reply.headers)));
  request.pipe(upstream).on("error", () => response.destroy());
}).listen(port, "127.0.0.1");
