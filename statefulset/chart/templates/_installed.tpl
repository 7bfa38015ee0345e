{{/*
The installed release, as JSON. All fields are empty on a first install, and if the chart is only rendered.

  statefulSet     the nodes' StatefulSet
  hasPlaceholder  an interrupted restore has left the StatefulSet of hooks/stop.yaml in its place
  members         the member list
  restoreId       the id of the restore that the nodes were last started with
*/}}
{{- define "corndogs.installed" -}}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "corndogs.fullname" .) -}}
{{- $hasPlaceholder := hasKey (dig "metadata" "annotations" dict $set) "corndogs/placeholder" -}}
{{- $set = ternary dict $set $hasPlaceholder -}}
{{- $map := lookup "v1" "ConfigMap" .Release.Namespace (include "corndogs.membersConfigMap" .) -}}
{{- if eq (dig "metadata" "labels" "helm.sh/chart" "" $set) "corndogs-0.1.0" -}}{{- include "corndogs.rejectFirstChart" . -}}{{- end -}}
{{- dict "statefulSet" $set "hasPlaceholder" $hasPlaceholder "members" (dig "data" "members" "" $map) "restoreId" (dig "data" "restore-id" "" $map) | toJson -}}
{{- end -}}

{{/*
What this upgrade does to the installed release, as JSON: the fields of corndogs.installed, and these.

  leaving   the ids of the members to remove
  restores  the restore has not been applied yet, as far as the chart can see
  stops     running nodes must be stopped for that restore
*/}}
{{- define "corndogs.plan" -}}
{{- $plan := include "corndogs.installed" . | fromJson -}}
{{- $leaving := list -}}
{{- if and .Values.replicas $plan.members -}}
{{- $wanted := printf ",%s" (include "corndogs.members" .) -}}
{{- range splitList "," $plan.members -}}
{{- $id := splitList "=" . | first | trim -}}
{{- if not (contains (printf ",%s=" $id) $wanted) -}}{{- $leaving = append $leaving $id -}}{{- end -}}
{{- end -}}
{{- end -}}
{{- $id := include "corndogs.restoreId" . -}}
{{- $set := $plan.statefulSet -}}
{{- $differs := and (not (empty $set)) (ne $id (dig "metadata" "annotations" "corndogs/restore-id" "" $set)) -}}
{{- $restores := and (ne $id "") (or $differs (ne $id $plan.restoreId)) -}}
{{- $stops := and $restores $differs (gt (int .Values.replicas) 0) (gt (dig "spec" "replicas" 0 $set | int) 0) -}}
{{- merge $plan (dict "leaving" $leaving "restores" $restores "stops" $stops) | toJson -}}
{{- end -}}

{{/* Fails if the hooks cannot remove the members that .plan lacks, or cannot see that the nodes have stopped. */}}
{{- define "corndogs.checkMembers" -}}
{{- $root := .root -}}
{{- $plan := .plan -}}
{{- $set := $plan.statefulSet -}}
{{- if and $root.Values.hooks.enabled $set (or $plan.leaving $plan.stops) -}}
{{- $change := ternary "restore a backup" (printf "remove the nodes %s" (join ", " $plan.leaving)) $plan.stops -}}
{{- if and (not $plan.restores) (eq (int $set.spec.replicas) 0) -}}
{{- fail (printf "cannot %s while the cluster is paused\nhint: resume with replicas=%d and the previous nodeIds first, then make the change" $change (splitList "," $plan.members | len)) -}}
{{- end -}}
{{- end -}}
{{- end -}}
