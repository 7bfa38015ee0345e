{{/* Selects the pods of hooks (.kind is hook) or of the test. They share no label with the nodes, so no selector for nodes matches them. */}}
{{- define "corndogs.hookSelector" -}}
app.kubernetes.io/name: {{ include "corndogs.name" .root }}-{{ .kind }}
corndogs/release: {{ quote .root.Release.Name }}
{{- end -}}

{{/* The labels of such a pod, with .labels. Of `podLabels`, it lacks those by which the nodes' anti-affinity would repel it. */}}
{{- define "corndogs.hookLabels" -}}
{{- $values := .root.Values -}}
{{- $repelled := dig "podAntiAffinity" dict (default dict $values.affinity) | toJson -}}
{{- $inherited := dict -}}
{{- range $name, $value := $values.podLabels -}}
{{- if not (contains (quote $name) $repelled) -}}{{- $_ := set $inherited $name $value -}}{{- end -}}
{{- end -}}
{{- include "corndogs.texts" (list $inherited .labels $values.hooks.podLabels (include "corndogs.hookSelector" . | fromYaml)) -}}
{{- end -}}

{{/*
The fields of such a pod's spec, other than containers and volumes. .account is a service account whose token is needed.
Before an upgrade, .installed is the installed StatefulSet: an account or priority class that it doesn't use may not exist yet.
*/}}
{{- define "corndogs.hookPod" -}}
{{- $values := .root.Values -}}
{{- $changes := dict "restartPolicy" "Never" "affinity" (pick (default dict $values.affinity) "nodeAffinity") -}}
{{- range $field := list "serviceAccountName" "priorityClassName" -}}
{{- $wanted := get $values $field -}}
{{- $isNew := and (not (empty $.installed)) (ne $wanted (dig "spec" "template" "spec" $field "" (default dict $.installed))) -}}
{{- $_ := set $changes $field (ternary "" $wanted $isNew) -}}
{{- end -}}
{{- range $field, $value := $values.hooks.pod -}}{{- $_ := set $changes $field $value -}}{{- end -}}
enableServiceLinks: false
{{- with .account }}
{{- $_ := set $changes "serviceAccountName" . }}
{{- else }}
automountServiceAccountToken: false
{{- end }}
{{ include "corndogs.pod" (dict "root" .root "changes" $changes) | trim }}
{{- end -}}

{{/* The fields that all containers of such a pod have. */}}
{{- define "corndogs.hookContainer" -}}
image: {{ include "corndogs.image" .root }}
imagePullPolicy: {{ .root.Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
resources:
  {{- .resources | default .root.Values.hooks.resources | toYaml | nindent 2 }}
securityContext:
  {{- toYaml .root.Values.securityContext | nindent 2 }}
{{- end -}}

{{/* The TLS options of a command that connects through the client service, as a JSON list. */}}
{{- define "corndogs.clientFlags" -}}
{{- $flags := list -}}
{{- if .Values.tls.certificates -}}
{{- $flags = list "--tls-server-name" (include "corndogs.fullname" .) -}}
{{- end -}}
{{- if and (include "corndogs.clientTls" .) .Values.tls.client.verifyClients -}}
{{- $flags = concat $flags (list "--tls-cert" "/tls/client/tls.crt" "--tls-key" "/tls/client/tls.key") -}}
{{- end -}}
{{- toJson $flags -}}
{{- end -}}

{{/* The environment variables of such a command. .token is a key of the access secret. */}}
{{- define "corndogs.clientVariables" -}}
{{- $root := .root -}}
{{- $values := $root.Values -}}
{{- /* A headless service does not translate ports. */ -}}
{{- $port := eq $values.service.clusterIP "None" | ternary $values.ports.client $values.service.port -}}
- name: CORNDOGS_ADDRESS
  value: {{ printf "%s.%s.svc.%s:%d" (include "corndogs.fullname" $root) $root.Release.Namespace $values.clusterDomain (int $port) | quote }}
- name: CORNDOGS_TOKEN_FILE
  value: /access/{{ .token }}
{{- if include "corndogs.clientTls" $root }}
- name: CORNDOGS_TLS_CA
  value: /tls/client/ca.crt
{{- end }}
{{- end -}}

{{/*
A hook's Job: .suffix, .events, .weight and .seconds; .containers and .volumes as YAML; and the arguments of hookLabels and hookPod.
There are no init containers other than the list .sidecars, because Helm would not print their logs.
With .retries, a failed pod is replaced until the time is up, unless its exit code 2 reports invalid input.
With .keepsLog, the Job also remains after a success.
*/}}
{{- define "corndogs.hookJob" -}}
{{- $root := .root -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "corndogs.fullname" $root }}-{{ .suffix }}
  namespace: {{ $root.Release.Namespace }}
  labels:
    {{- include "corndogs.labels" $root | nindent 4 }}
  annotations:
    helm.sh/hook: {{ .events }}
    helm.sh/hook-weight: {{ quote .weight }}
    helm.sh/hook-delete-policy: before-hook-creation{{ if not .keepsLog }},hook-succeeded{{ end }}
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  {{- if .retries }}
  podFailurePolicy:
    rules:
      - action: Ignore
        onExitCodes: {operator: NotIn, values: [2]}
  {{- end }}
  activeDeadlineSeconds: {{ int64 .seconds }}
  ttlSecondsAfterFinished: {{ int64 $root.Values.hooks.ttlSecondsAfterFinished }}
  template:
    metadata:
      labels:
        {{- include "corndogs.hookLabels" (dict "root" $root "kind" "hook" "labels" .labels) | nindent 8 }}
      {{- with include "corndogs.texts" (list $root.Values.hooks.podAnnotations) }}
      annotations:
        {{- . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "corndogs.hookPod" . | nindent 6 }}
      {{- with .sidecars }}
      initContainers:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        {{- .containers | trim | nindent 8 }}
      volumes:
        {{- .volumes | trim | nindent 8 }}
{{- end -}}

{{/*
The nodes' volumes and mounts for a hook, as JSON. Secrets and ConfigMaps are optional, because the upgrade may be about to create them.
Volumes of other kinds are omitted: they may be attached to another machine, or not exist yet. Takes the arguments of credentialVolumes.
With .awaits, for a hook that runs afterwards, the pod waits for them instead: cert-manager may still be issuing the certificate.
*/}}
{{- define "corndogs.hookFiles" -}}
{{- $values := .root.Values -}}
{{- $volumes := dict -}}
{{- range concat (include "corndogs.credentialVolumes" . | fromYamlArray) (deepCopy $values.extraVolumes) -}}
{{- if or .secret .configMap .projected .downwardAPI (hasKey . "emptyDir") -}}
{{- range prepend (dig "projected" "sources" list .) . -}}
{{- with and (not $.awaits) (.secret | default .configMap) -}}{{- $_ := set . "optional" true -}}{{- end -}}
{{- end -}}
{{- $_ := set $volumes .name . -}}
{{- end -}}
{{- end -}}
{{- range $values.hooks.extraVolumes -}}{{- $_ := set $volumes .name . -}}{{- end -}}
{{- $files := dict "volumes" list "mounts" list -}}
{{- range $volumes -}}{{- $_ := set $files "volumes" (append $files.volumes .) -}}{{- end -}}
{{- range concat (include "corndogs.credentialMounts" .root | fromYamlArray) $values.extraVolumeMounts $values.hooks.extraVolumeMounts -}}
{{- if hasKey $volumes .name -}}{{- $_ := set $files "mounts" (append $files.mounts .) -}}{{- end -}}
{{- end -}}
{{- toJson $files -}}
{{- end -}}

{{/* `extraEnv` for a hook, with optional references for the same reason. */}}
{{- define "corndogs.hookExtraEnv" -}}
{{- $variables := deepCopy .Values.extraEnv -}}
{{- range $variables -}}
{{- with .valueFrom -}}
{{- with .secretKeyRef | default .configMapKeyRef -}}{{- $_ := set . "optional" true -}}{{- end -}}
{{- with .resourceFieldRef -}}{{- $_ := unset . "containerName" -}}{{- end -}}
{{- end -}}
{{- end -}}
{{- toYaml $variables -}}
{{- end -}}

{{/* The environment of the first node after the upgrade, followed by the list .more. The ConfigMap still has the previous members. */}}
{{- define "corndogs.hookVariables" -}}
{{- $root := .root -}}
{{- $first := dict "root" $root "ordinal" 0 -}}
{{- $members := include "corndogs.members" $root | default (include "corndogs.member" $first) -}}
{{- $own := include "corndogs.serverVariables" $root -}}
{{- $defaults := include "corndogs.defaults" (dict "own" $own "more" $root.Values.extraEnv) -}}
{{- $membersVariable := list (dict "name" "CORNDOGS_MEMBERS" "value" $members) -}}
{{- $idVariable := list (dict "name" "CORNDOGS_NODE_ID" "value" (include "corndogs.nodeId" $first)) -}}
{{- include "corndogs.variables" (list $own $defaults $membersVariable (include "corndogs.hookExtraEnv" $root) $idVariable (default list .more)) | trim -}}
{{- end -}}

{{/* A Job that runs `corndogs cluster reconcile` with .flags for up to .wait seconds. Also takes .more, and the arguments of hookJob. */}}
{{- define "corndogs.reconcileJob" -}}
{{- $files := include "corndogs.hookFiles" (dict "root" .root "rules" "rules") | fromJson -}}
{{- $previous := dict "name" "previous-config" "configMap" (dict "name" (include "corndogs.membersConfigMap" .root) "optional" true) -}}
{{- $containers := include "corndogs.reconcileContainer" (merge (dict "mounts" $files.mounts) .) -}}
{{- $job := dict "containers" $containers "volumes" (append $files.volumes $previous | toYaml) -}}
{{- $_ := set $job "seconds" (add .wait .root.Values.hooks.timeoutSeconds) -}}
{{- include "corndogs.hookJob" (merge $job .) -}}
{{- end -}}

{{- define "corndogs.reconcileContainer" -}}
{{- $root := .root -}}
- name: reconcile
  {{- include "corndogs.hookContainer" (dict "root" $root) | nindent 2 }}
  args:
    - cluster
    - reconcile
    - --previous-config
    - /previous-config/cluster.toml
    - --only-domain
    - {{ include "corndogs.peerDomain" $root | printf ".%s" | quote }}
    - --wait
    - {{ int64 .wait }}s
    {{- with concat (default list .flags) $root.Values.extraArgs }}
    {{- include "corndogs.arguments" . | trim | nindent 4 }}
    {{- end }}
  env:
    {{- include "corndogs.hookVariables" . | nindent 4 }}
  volumeMounts:
    {{- append .mounts (dict "name" "previous-config" "mountPath" "/previous-config" "readOnly" true) | toYaml | nindent 4 }}
{{- end -}}
