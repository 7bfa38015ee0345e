{{/*
Checks against the installed objects. Kubernetes rejects a change to an immutable field only after Helm has applied other objects,
which leaves a failed revision. These checks fail first. They see nothing in a rollback, or if the chart is only rendered.
*/}}

{{/* Chart 0.1.0 has the credentials in its manifest, and no member list that the hooks could compare. */}}
{{- define "corndogs.rejectFirstChart" -}}
{{- fail "cannot upgrade from chart 0.1.0, because Helm would delete its generated secrets\nhint: upgrade to the chart and image of 0.7.0 first" -}}
{{- end -}}

{{/* A volume size in thousandths of a byte, rounded up as Kubernetes does, so that 1Gi and 1024Mi compare equal. */}}
{{- define "corndogs.millibytes" -}}
{{- $size := toString . | trim -}}
{{- $number := regexFind "^\\+?([0-9]+\\.?[0-9]*|\\.[0-9]+)([eE][-+]?[0-9]+)?" $size -}}
{{- $unit := trimPrefix $number $size -}}
{{- $factors := dict "n" 1e-9 "u" 1e-6 "m" 1e-3 "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "E" 1e18 -}}
{{- $factor := 1 -}}
{{- range list "Ki" "Mi" "Gi" "Ti" "Pi" "Ei" -}}
{{- $factor = mul $factor 1024 -}}
{{- $_ := set $factors . $factor -}}
{{- end -}}
{{- if not (and $number (hasKey $factors $unit)) -}}
{{- fail (printf "persistence.size: %q is not a Kubernetes quantity; use a value such as 10Gi" $size) -}}
{{- end -}}
{{- mulf $number (get $factors $unit) 1000 | ceil | printf "%.0f" -}}
{{- end -}}

{{/* Fails if `persistence` differs from the volume claim template of .running, the installed StatefulSet. */}}
{{- define "corndogs.checkVolumes" -}}
{{- $wanted := .root.Values.persistence -}}
{{- $wantedSize := include "corndogs.millibytes" $wanted.size -}}
{{- $changes := list -}}
{{- range dig "spec" "volumeClaimTemplates" list .running -}}
{{- $size := .spec.resources.requests.storage -}}
{{- if ne (include "corndogs.millibytes" $size) $wantedSize -}}
{{- $changes = append $changes (printf "persistence.size from %q to %q" $size $wanted.size) -}}
{{- end -}}
{{- $fields := dict "accessModes" (list .spec.accessModes $wanted.accessModes) -}}
{{- $_ := set $fields "storageClassName" (list (default "" .spec.storageClassName) (default "" $wanted.storageClassName)) -}}
{{- $_ := set $fields "annotations" (list (default dict .metadata.annotations) (include "corndogs.texts" (list $wanted.annotations) | fromYaml)) -}}
{{- range $name, $pair := $fields -}}
{{- if ne (first $pair | toJson) (last $pair | toJson) -}}
{{- $changes = append $changes (printf "persistence.%s from %s to %s" $name (first $pair | toJson) (last $pair | toJson)) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if $changes -}}
{{- $problem := printf "cannot change %s: a StatefulSet's volume claim template is immutable" (join ", " $changes) -}}
{{- $command := printf "kubectl -n %s delete statefulset %s --cascade=orphan" .root.Release.Namespace .running.metadata.name -}}
{{- fail (printf "%s\nhint: keep the installed values, or follow \"Resize the volumes\" in statefulset/README.md: update the existing claims, run `%s`, and upgrade again" $problem $command) -}}
{{- end -}}
{{- end -}}

{{/* Fails if `service.clusterIP` differs from the address of the installed service. An empty value keeps that address. */}}
{{- define "corndogs.checkClusterIP" -}}
{{- with $wanted := .Values.service.clusterIP -}}
{{- $name := include "corndogs.fullname" $ -}}
{{- $installed := lookup "v1" "Service" $.Release.Namespace $name | dig "spec" "clusterIP" "" -}}
{{- if and $installed (ne $installed $wanted) -}}
{{- $problem := printf "cannot change service.clusterIP from %q to %q: a service's cluster IP is immutable" $installed $wanted -}}
{{- $command := printf "kubectl -n %s delete service %s" $.Release.Namespace $name -}}
{{- fail (printf "%s\nhint: keep the installed value, or run `%s` and upgrade again; clients cannot connect in between" $problem $command) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/*
Resolves `topologySpread.minDomains: auto` to "true" or to nothing. A cluster that was installed without the minimum may run on fewer
machines, where adding it would leave a pod unschedulable. While the StatefulSet is being recreated, its orphaned pods show the setting.
*/}}
{{- define "corndogs.autoMinDomains" -}}
{{- $root := .root -}}
{{- $installed := .running -}}
{{- range $ordinal := until (int $root.Values.replicas) -}}
{{- if and (not $installed) $root.Release.IsUpgrade -}}
{{- $installed = lookup "v1" "Pod" $root.Release.Namespace (printf "%s-%d" (include "corndogs.fullname" $root) $ordinal) -}}
{{- end -}}
{{- end -}}
{{- if or (not $installed) (contains "minDomains" (toJson $installed.spec)) -}}true{{- end -}}
{{- end -}}
