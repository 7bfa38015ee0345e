// An OpenID provider on loopback. Usage: node provider.js PORT CLIENT_SECRET TOKEN_SECONDS
// Each line of standard input is a JSON array with a command and its arguments, which is confirmed by the line "done".
import { generateKeyPairSync, randomUUID } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { createInterface } from "node:readline";
import Provider from "oidc-provider";
import MemoryAdapter from "oidc-provider/lib/adapters/memory_adapter.js";

const [port, clientSecret, tokenSeconds] = process.argv.slice(2);
const accounts = new Map();
const claimsOf = name => ({ sub: name, email: `${name}@example.org`, email_verified: true, ...accounts.get(name) });

const CLIENTS = [
  {
    client_id: "corndogs",
    client_secret: clientSecret,
    redirect_uris: ["https://corndogs.example/oauth2/callback"],
    grant_types: ["authorization_code", "refresh_token"],
  },
  {
    client_id: "corndogs-cli",
    client_secret: clientSecret,
    response_types: [],
    grant_types: ["urn:ietf:params:oauth:grant-type:device_code", "refresh_token"],
  },
];

/** The command line's access tokens are JWTs for Corndogs. */
const resourceIndicators = {
  defaultResource: (_, client) => (client.clientId === "corndogs-cli" ? "https://corndogs.example" : undefined),
  useGrantedResource: () => true,
  getResourceServerInfo: () => ({ scope: "email", audience: "corndogs", accessTokenFormat: "jwt" }),
};

/** A provider with one new signing key. All instances share their sessions and grants. */
function createProvider() {
  const key = generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" });
  return new Provider(`http://127.0.0.1:${port}`, {
    adapter: model => new MemoryAdapter(model),
    clients: CLIENTS,
    jwks: { keys: [{ ...key, kid: randomUUID() }] },
    cookies: { keys: [clientSecret] },
    claims: { email: ["email", "email_verified"], profile: ["groups", "realm_access"] },
    conformIdTokenClaims: false,
    findAccount: (_, name) => accounts.get(name) && { accountId: name, claims: () => claimsOf(name) },
    extraTokenClaims: (_, token) => claimsOf(token.accountId),
    // By default, `offline_access` also needs `prompt=consent`, which the common providers don't require.
    issueRefreshToken: () => true,
    features: { deviceFlow: { enabled: true }, resourceIndicators },
    ttl: { AccessToken: Number(tokenSeconds), IdToken: Number(tokenSeconds) },
  }).callback();
}

let provider = createProvider();
const server = createServer((request, response) => provider(request, response));

const commands = {
  setAccount: (name, claims) => accounts.set(name, claims),
  rotateKey: () => (provider = createProvider()),
  start: () => server.listening || once(server.listen(Number(port), "127.0.0.1"), "listening"),
  stop: () => server.close().closeAllConnections(),
};

for await (const line of createInterface({ input: process.stdin })) {
  const [command, ...values] = JSON.parse(line);
  await commands[command](...values);
  console.log("done");
}
process.exit();
