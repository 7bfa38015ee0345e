{{- if and .Values.hooks.enabled .Values.replicas }}
{{- $plan := include "corndogs.plan" . | fromJson }}
{{- $wait := .Values.hooks.waitSeconds }}
{{- /* A scale-up that could not readmit its nodes leaves them unready, and is repaired by the next upgrade. */}}
{{- $ready := dig "status" "readyReplicas" 0 $plan.statefulSet | int }}
{{- $isIncomplete := and (gt $ready 0) (lt $ready (int .Values.replicas)) }}
{{- if or $plan.restores $isIncomplete (ne $plan.members (include "corndogs.members" .)) }}
{{- $job := dict "root" . "suffix" "prepare" "events" "pre-upgrade" "weight" 3 "wait" $wait "installed" $plan.statefulSet }}
{{- if $plan.restores }}
{{- $source := dict "name" "CORNDOGS_RESTORE_FROM" "value" (include "corndogs.restore" . | fromJson).source }}
{{- $_ := set $job "more" (list $source (dict "name" "CORNDOGS_RESTORE_ID" "value" (include "corndogs.restoreId" .))) }}
{{- $_ := set $job "wait" (add $wait .Values.terminationGracePeriodSeconds) }}
{{- end }}
# Removes voters before their pods are deleted, and readmits removed nodes before their pods start; before a restore, waits until all
# nodes have stopped. It is omitted if the chart can see that none of this is needed.
{{ include "corndogs.reconcileJob" $job }}
---
{{- end }}
# A rollback runs the hooks that were stored with its target revision, so these two depend only on the values.
{{ include "corndogs.reconcileJob" (dict "root" . "suffix" "rollback" "events" "pre-rollback" "weight" 3 "wait" $wait) }}
---
# Adds nodes that are listed again after an interrupted scale-down, and removes those that were unreachable before the upgrade.
{{ include "corndogs.reconcileJob" (dict "root" . "suffix" "reconcile" "events" "post-upgrade,post-rollback" "weight" 3 "wait" $wait "flags" (list "--await-cluster")) }}
{{- end }}
