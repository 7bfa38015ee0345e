{{/*
The name of all resources. At most 52 characters: a label of a StatefulSet's pods holds the StatefulSet's name and a hash with
ten more characters, and labels, like host names, have at most 63.
*/}}
{{- define "corndogs.fullname" -}}
{{- if .Values.fullnameOverride -}}
{{- .Values.fullnameOverride | trunc 52 | trimSuffix "-" -}}
{{- else -}}
{{- $name := include "corndogs.name" . -}}
{{- if contains $name .Release.Name -}}
{{- .Release.Name | trunc 52 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name $name | trunc 52 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- define "corndogs.name" -}}
{{- default .Chart.Name .Values.nameOverride | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{/* The headless service that gives each pod its name. */}}
{{- define "corndogs.peers" -}}
{{- printf "%s-peers" (include "corndogs.fullname" .) -}}
{{- end -}}

{{/* The DNS domain of the nodes' host names. */}}
{{- define "corndogs.peerDomain" -}}
{{- printf "%s.%s.svc.%s" (include "corndogs.peers" .) .Release.Namespace .Values.clusterDomain -}}
{{- end -}}

{{- define "corndogs.membersConfigMap" -}}
{{- printf "%s-members" (include "corndogs.fullname" .) -}}
{{- end -}}

{{- define "corndogs.selector" -}}
app.kubernetes.io/name: {{ include "corndogs.name" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{/* Selects the backup pods. Their name differs from the nodes', so that the nodes' services do not select them. */}}
{{- define "corndogs.backupSelector" -}}
app.kubernetes.io/name: {{ include "corndogs.name" . }}-backup
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{/* Selects the pods of all HTTP push workers. */}}
{{- define "corndogs.pushSelector" -}}
app.kubernetes.io/name: {{ include "corndogs.name" . }}-push
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{- define "corndogs.labels" -}}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" | trunc 63 | trimSuffix "-" }}
{{ include "corndogs.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{- define "corndogs.image" -}}
{{- if .Values.image.digest -}}
{{- printf "%s@%s" .Values.image.repository .Values.image.digest -}}
{{- else -}}
{{- printf "%s:%s" .Values.image.repository (default .Chart.AppVersion .Values.image.tag) -}}
{{- end -}}
{{- end -}}

{{/* The id of the pod with the ordinal .ordinal. */}}
{{- define "corndogs.nodeId" -}}
{{- $id := index .root.Values.nodeIds (toString .ordinal) -}}
{{- if $id -}}{{ int $id }}{{- else -}}{{ add1 .ordinal }}{{- end -}}
{{- end -}}

{{/* ID=HOST:PORT of the pod with the ordinal .ordinal. HOST is a name, since the pod's IP address may change. */}}
{{- define "corndogs.member" -}}
{{- $root := .root -}}
{{- $host := printf "%s-%d.%s" (include "corndogs.fullname" $root) (int .ordinal) (include "corndogs.peerDomain" $root) -}}
{{- printf "%s=%s:%d" (include "corndogs.nodeId" .) $host (int $root.Values.ports.peer) -}}
{{- end -}}

{{/* The members of all pods. Fails if two pods have the same id: they would act as one node. */}}
{{- define "corndogs.members" -}}
{{- $root := . -}}
{{- $members := list -}}
{{- $taken := dict -}}
{{- range $ordinal := until (int .Values.replicas) -}}
{{- $node := dict "root" $root "ordinal" $ordinal -}}
{{- $id := include "corndogs.nodeId" $node -}}
{{- if hasKey $taken $id -}}
{{- fail (printf "nodeIds: pods %s and %d both have the node id %s; give pod %d an id that has never been used" (get $taken $id) $ordinal $id $ordinal) -}}
{{- end -}}
{{- $_ := set $taken $id (toString $ordinal) -}}
{{- $members = append $members (include "corndogs.member" $node) -}}
{{- end -}}
{{- join "," $members -}}
{{- end -}}

{{/* The secret with the cluster secret and the tokens. */}}
{{- define "corndogs.accessSecret" -}}
{{- default (printf "%s-access" (include "corndogs.fullname" .)) .Values.access.existingSecret -}}
{{- end -}}

{{/* The secret with the certificate presented to clients; empty without TLS. */}}
{{- define "corndogs.clientTls" -}}
{{- if .Values.tls.client.secretName -}}
{{- if .Values.tls.certificates -}}
{{- fail "tls.certificates and tls.client.secretName are mutually exclusive; set only one of them" -}}
{{- end -}}
{{- .Values.tls.client.secretName -}}
{{- else if .Values.tls.certificates -}}
{{- printf "%s-tls" (include "corndogs.fullname" .) -}}
{{- end -}}
{{- end -}}

{{/* The names by which clients connect, as a JSON list. */}}
{{- define "corndogs.names" -}}
{{- $name := include "corndogs.fullname" . -}}
{{- $domain := printf "%s.svc.%s" .Release.Namespace .Values.clusterDomain -}}
{{- $names := list "localhost" $name (printf "%s.%s" $name .Release.Namespace) (printf "%s.%s.svc" $name .Release.Namespace) -}}
{{- $names = append $names (printf "%s.%s" $name $domain) -}}
{{- $names = append $names (printf "*.%s.%s" (include "corndogs.peers" .) $domain) -}}
{{- concat $names .Values.tls.names | toJson -}}
{{- end -}}

{{/* Formats a value as a string; Helm would format large numbers as 1e+06. */}}
{{- define "corndogs.text" -}}
{{- if and (kindIs "float64" .) (eq (floor .) .) -}}{{ int64 . }}{{- else -}}{{ toString . }}{{- end -}}
{{- end -}}

{{/* Labels and the like, whose values must be strings. Later ones override earlier ones. */}}
{{- define "corndogs.texts" -}}
{{- $all := dict -}}
{{- range . -}}
{{- range $name, $value := . -}}
{{- $_ := set $all $name (include "corndogs.text" $value) -}}
{{- end -}}
{{- end -}}
{{- with $all -}}{{ toYaml . }}{{- end -}}
{{- end -}}

{{/* Additional arguments of a container. */}}
{{- define "corndogs.arguments" -}}
{{- range . }}
- {{ include "corndogs.text" . | quote }}
{{- end }}
{{- end -}}

{{/*
A container's environment variables: a list of lists, each as YAML or as a value. Later ones override earlier ones of the same name,
because Kubernetes may reject duplicates.
*/}}
{{- define "corndogs.variables" -}}
{{- $last := dict -}}
{{- $lists := list -}}
{{- range $at, $list := . -}}
{{- $list = kindIs "string" $list | ternary ($list | toString | fromYamlArray) $list -}}
{{- $lists = append $lists $list -}}
{{- range $list -}}{{- $_ := set $last .name $at -}}{{- end -}}
{{- end -}}
{{- range $at, $list := $lists -}}
{{- range $list -}}
{{- if eq $at (get $last .name) }}
{{- $entry := . -}}
{{- if hasKey . "value" -}}{{- $entry = set (deepCopy .) "value" (include "corndogs.text" .value) -}}{{- end }}
{{ list $entry | toYaml }}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* The scheduling and security settings shared by all pods. `changes` contains pod fields that override them. */}}
{{- define "corndogs.pod" -}}
{{- $values := .root.Values -}}
{{- $pod := dict "imagePullSecrets" $values.imagePullSecrets "priorityClassName" $values.priorityClassName -}}
{{- $_ := set $pod "securityContext" $values.podSecurityContext -}}
{{- $_ := set $pod "nodeSelector" (include "corndogs.texts" (list $values.nodeSelector) | fromYaml) -}}
{{- $_ := set $pod "affinity" $values.affinity -}}
{{- $_ := set $pod "tolerations" $values.tolerations -}}
{{- range $field, $value := .changes -}}{{- $_ := set $pod $field $value -}}{{- end -}}
{{- range $field, $value := $pod -}}
{{- if $value }}
{{ dict $field $value | toYaml }}
{{- end -}}
{{- end -}}
{{- end -}}
