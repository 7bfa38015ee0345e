{{- /* The first step of an upgrade, which changes nothing: validates the new configuration and settings, and verifies the backup of a restore. */}}
{{- define "corndogs.checkContainers" -}}
{{- $root := .root -}}
- name: check
  {{- include "corndogs.hookContainer" (dict "root" $root) | nindent 2 }}
  args:
    - run
    - --check
    - --allow-missing-files
    {{- with $root.Values.extraArgs }}
    {{- include "corndogs.arguments" . | trim | nindent 4 }}
    {{- end }}
  env:
    {{- include "corndogs.hookVariables" (dict "root" $root) | nindent 4 }}
  volumeMounts:
    {{- toYaml .mounts | nindent 4 }}
{{- with .restore }}
- name: verify
  {{- include "corndogs.hookContainer" (dict "root" $root "resources" $root.Values.restore.resources) | nindent 2 }}
  args:
    - verify
    - {{ quote .source }}
    - --scratch
    - /verify-scratch
  env:
    {{- include "corndogs.variables" (list (include "corndogs.hookExtraEnv" $root) (include "corndogs.restoreVariables" $root)) | trim | nindent 4 }}
  {{- with .envFrom }}
  envFrom:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  volumeMounts:
    {{- concat $.mounts .mounts (list (dict "name" "verify-scratch" "mountPath" "/verify-scratch")) | toYaml | nindent 4 }}
{{- end }}
{{- end }}

{{- if .Values.hooks.enabled }}
{{- $plan := include "corndogs.plan" . | fromJson }}
{{- $files := include "corndogs.hookFiles" (dict "root" . "rules" "new-rules") | fromJson }}
{{- $job := dict "root" . "suffix" "check" "events" "pre-upgrade" "weight" 1 "seconds" .Values.hooks.timeoutSeconds "installed" $plan.statefulSet }}
{{- $volumes := $files.volumes }}
{{- $restore := dict }}
{{- if $plan.restores }}
{{- $restore = include "corndogs.restore" . | fromJson }}
{{- $volumes = concat $volumes $restore.volumes (list (dict "name" "verify-scratch" "emptyDir" dict)) }}
{{- $_ := set $job "events" "pre-install,pre-upgrade" }}
{{- $_ := set $job "seconds" .Values.restore.timeoutSeconds }}
{{- $_ := set $job "account" $restore.serviceAccountName }}
{{- $_ := set $job "labels" $restore.podLabels }}
{{- end }}
{{- $containers := include "corndogs.checkContainers" (dict "root" . "mounts" $files.mounts "restore" $restore) }}
{{- if .Values.settings }}
{{- $settings := include "corndogs.settingsCheck" . | fromYaml }}
{{- $containers = printf "%s\n%s" $containers (toYaml $settings.containers) }}
{{- $volumes = concat $volumes $settings.volumes }}
{{- $_ := set $job "sidecars" $settings.sidecars }}
{{- $hook := dict "helm.sh/hook" $job.events "helm.sh/hook-weight" "0" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{ include "corndogs.settingsConfigMap" (dict "root" . "suffix" "check" "annotations" $hook) }}
---
{{- end }}
{{- $_ := set $job "volumes" (toYaml $volumes) }}
{{- $_ := set $job "containers" $containers }}
{{- if not .Values.access.existingSecret }}
# The nodes' secret has the previous rules until the check has passed.
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "corndogs.fullname" . }}-new-rules
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "corndogs.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $job.events }}
    helm.sh/hook-weight: "0"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
type: Opaque
data:
  rules.toml: {{ include "corndogs.rules" . | b64enc }}
---
{{- end }}
{{ include "corndogs.hookJob" $job }}
{{- end }}
