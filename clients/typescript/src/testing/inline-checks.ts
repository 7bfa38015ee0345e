/** Finds the mistakes for which a server would reject a submit. `inPlace` has always run such tasks, so it only warns. */

import { UUID } from "../outbox.js";
import { backoffProblem } from "../requests.js";
import type * as wire from "../wire.js";

const MODES = /^UNIQUE_MODE_(KEEP|REPLACE|DEBOUNCE)$/;
const ON_FAILURE = /^IF_PART_FAILS_(RUN|WAIT|CANCEL)$/;

export function rejectionOf(submit: wire.Submit, exists: (uuid: string) => boolean): string | undefined {
  const { uuid, uniqueKey, uniqueMode, ifPartFails, metadata = {}, after = [], retryBackoff } = submit;
  if (uuid && !UUID.test(String(uuid).toLowerCase())) return "uuid must be a uuid";
  if (typeof (uniqueKey ?? "") !== "string") return "unique must be a string";
  if (uniqueMode && !MODES.test(uniqueMode)) return "uniqueMode must be keep, replace or debounce";
  if (ifPartFails && !ON_FAILURE.test(ifPartFails)) return "ifPartFails must be run, wait or cancel";
  if (Object.values(metadata).some((value) => value !== undefined && typeof value !== "string"))
    return "metadata must contain only strings";
  if (!after.every(exists)) return "after names a task that does not exist";
  return backoffProblem(retryBackoff);
}
