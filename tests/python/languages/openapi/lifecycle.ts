// Takes a task through its lifecycle with the generated client, and prints the responses as JSON.
import createClient from "openapi-fetch";
import type { paths } from "./corndogs.js";

declare const process: { argv: [string, string, string, string] };

const [, , baseUrl, token] = process.argv;
const service = "/corndogs.v1alpha1.CorndogsService";
const client = createClient<paths>({ baseUrl, headers: { authorization: `Bearer ${token}` } });

function submit() {
  return client.POST(`${service}/SubmitTask`, {
    params: { header: { "idempotency-key": "order-1", "connect-timeout-ms": 60_000 } },
    body: {
      queue: "orders",
      payload: btoa("\xfb\xff"),
      priority: "9007199254740993",
      metadata: { customer: "acme" },
      queueRetryBackoff: false,
      uniqueKey: "order-1",
      uniqueMode: "UNIQUE_MODE_REPLACE",
    },
  });
}

async function claim(currentState: string) {
  const { data } = await client.POST(`${service}/GetNextTask`, { body: { queue: "orders", currentState } });
  return { uuid: data?.task?.uuid, attempt: data?.task?.attempt };
}

const submitted = await submit();
const resubmitted = await submit();
const first = await claim("submitted");
const extended = await client.POST(`${service}/ExtendTask`, { body: { ...first, timeout: "600" } });
const updated = await client.POST(`${service}/UpdateTask`, { body: { ...first, newState: "paid" } });
const second = await claim("paid");
const failed = await client.POST(`${service}/FailTask`, { body: { ...second, message: "out of stock" } });
const third = await claim("paid");
const stale = await client.POST(`${service}/CompleteTask`, { body: second });
const completed = await client.POST(`${service}/CompleteTask`, { body: third });
const anonymous = await createClient<paths>({ baseUrl }).POST(`${service}/GetQueues`, { body: {} });

console.log(
  JSON.stringify({
    submitted: submitted.data,
    resubmitted: resubmitted.data,
    extended: [extended.data?.task?.currentState, extended.data?.task?.timeout],
    updated: updated.data?.task?.currentState,
    failed: [failed.data?.task?.currentState, failed.data?.task?.lastError],
    stale: [stale.response.status, stale.error?.code, stale.error?.reason],
    completed: [completed.data?.task?.currentState, completed.data?.task?.attempt],
    anonymous: [anonymous.response.status, anonymous.error?.code],
  }),
);
