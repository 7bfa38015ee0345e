#!/bin/sh
# The shell stage, which `corndogs work` runs. Its payload has an empty trail, so it needs only the order's number.
set -eu

order=$(tr -cd 0-9)
entry=new:$CORNDOGS_TASK_ATTEMPT
echo "start $order $entry" >>ledger
sleep 0.02
echo "end $order $entry" >>ledger
printf '{"payload": {"order": %s, "trail": ["%s"]}}' "$order" "$entry" >"$CORNDOGS_TASK_REPORT"
