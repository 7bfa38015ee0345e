{{- /* One step of the test: .name and .args. The pod's UID is both the task's UUID and its state, so concurrent tests never share a task. */}}
{{- define "corndogs.testContainer" -}}
{{- $root := .root -}}
{{- $values := $root.Values -}}
{{- $tls := include "corndogs.clientTls" $root -}}
{{- $args := concat (list "task" .name) .args (include "corndogs.clientFlags" $root | fromJsonArray) -}}
- name: {{ .name }}
  {{- include "corndogs.hookContainer" (dict "root" $root) | nindent 2 }}
  args:
    {{- include "corndogs.arguments" (concat $args $values.test.extraArgs) | trim | nindent 4 }}
  env:
    - name: POD_UID
      valueFrom:
        fieldRef:
          fieldPath: metadata.uid
    {{- include "corndogs.clientVariables" (dict "root" $root "token" "worker-token") | nindent 4 }}
  volumeMounts:
    - name: access
      mountPath: /access
      readOnly: true
    {{- if $tls }}
    - name: client-tls
      mountPath: /tls/client
      readOnly: true
    {{- end }}
{{- end }}

{{- if .Values.test.enabled }}
{{- $queue := list "--queue" .Values.test.queue }}
{{- $submit := concat $queue (list "--state" "$(POD_UID)" "--uuid" "$(POD_UID)" "--payload" "helm test" "--expires-in" "5m") }}
{{- /* If a later step fails, the task expires or dies instead of staying live. A claim also succeeds without a task, hence --attempt. */}}
{{- $submit = concat $submit (list "--max-attempts" "1" "--claim-timeout" "5m") }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "corndogs.fullname" . }}-test
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "corndogs.hookLabels" (dict "root" . "kind" "test") | nindent 4 }}
  annotations:
    {{- $hook := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation" }}
    {{- include "corndogs.texts" (list .Values.hooks.podAnnotations $hook) | nindent 4 }}
spec:
  activeDeadlineSeconds: {{ int64 .Values.hooks.timeoutSeconds }}
  {{- include "corndogs.hookPod" (dict "root" .) | nindent 2 }}
  initContainers:
    {{- include "corndogs.testContainer" (dict "root" . "name" "submit" "args" $submit) | nindent 4 }}
    {{- include "corndogs.testContainer" (dict "root" . "name" "claim" "args" (concat $queue (list "--state" "$(POD_UID)"))) | nindent 4 }}
  containers:
    {{- include "corndogs.testContainer" (dict "root" . "name" "complete" "args" (list "$(POD_UID)" "--attempt" "1")) | nindent 4 }}
  volumes:
    - name: access
      secret:
        secretName: {{ include "corndogs.accessSecret" . }}
        defaultMode: 0440
        items:
          - key: worker-token
            path: worker-token
    {{- with include "corndogs.clientTls" . }}
    - name: client-tls
      secret:
        secretName: {{ . }}
        defaultMode: 0440
    {{- end }}
{{- end }}
