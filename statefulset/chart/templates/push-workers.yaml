{{- $tls := include "corndogs.clientTls" . }}
{{- $fullname := include "corndogs.fullname" . }}
{{- /* A headless service does not translate ports. */}}
{{- $port := eq .Values.service.clusterIP "None" | ternary .Values.ports.client .Values.service.port }}
{{- range $name, $worker := .Values.pushWorkers }}
{{- /* An upgrade removes a worker by setting it to null. */}}
{{- if $worker }}
{{- $selector := set (include "corndogs.pushSelector" $ | fromYaml) "app.kubernetes.io/component" $name }}
{{- $timeout := int64 ($worker.timeoutSeconds | default 600) }}
{{- $args := list "work" "--post" $worker.url "--jobs" ($worker.concurrency | default 10) "--timeout" (printf "%ds" $timeout) }}
{{- range $worker.queues | default (list $name) }}
{{- $args = append $args (printf "--queue=%s" .) }}
{{- end }}
{{- if $worker.signingSecret }}
{{- $args = concat $args (list "--secret-file" "/signing/signing-key") }}
{{- end }}
{{- if $worker.headersSecret }}
{{- $args = concat $args (list "--header-file" "/headers/headers") }}
{{- end }}
{{- if $.Values.tls.certificates }}
{{- $args = concat $args (list "--tls-server-name" $fullname) }}
{{- end }}
{{- $env := list (dict "name" "CORNDOGS_ADDRESS" "value" (printf "%s.%s.svc.%s:%d" $fullname $.Release.Namespace $.Values.clusterDomain (int $port))) }}
{{- $env = append $env (dict "name" "CORNDOGS_TOKEN_FILE" "value" "/access/worker-token") }}
{{- $tlsKeys := list "ca.crt" }}
{{- if $tls }}
{{- $env = append $env (dict "name" "CORNDOGS_TLS_CA" "value" "/tls/ca.crt") }}
{{- if $.Values.tls.client.verifyClients }}
{{- $args = concat $args (list "--tls-cert" "/tls/tls.crt" "--tls-key" "/tls/tls.key") }}
{{- $tlsKeys = concat $tlsKeys (list "tls.crt" "tls.key") }}
{{- end }}
{{- end }}
{{- /* Each volume's secret, followed by the only keys that the worker gets from it. */}}
{{- $secrets := dict "access" (list (include "corndogs.accessSecret" $) "worker-token") "tls" (prepend $tlsKeys $tls) "signing" (list $worker.signingSecret "signing-key") "headers" (list $worker.headersSecret "headers") }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $fullname }}-push-{{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "corndogs.labels" $ | nindent 4 }}
spec:
  {{- if hasKey $worker "replicas" }}
  replicas: {{ int $worker.replicas }}
  {{- end }}
  selector:
    matchLabels:
      {{- toYaml $selector | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "corndogs.texts" (list $.Values.podLabels $worker.podLabels $selector) | nindent 8 }}
      {{- with include "corndogs.texts" (list $worker.podAnnotations) }}
      annotations:
        {{- . | nindent 8 }}
      {{- end }}
    spec:
      {{- /* The nodes' pod affinity and anti-affinity describe the nodes, so only their node affinity is inherited. */}}
      {{- $pod := dict "affinity" (pick ($.Values.affinity | default dict) "nodeAffinity") "serviceAccountName" $.Values.serviceAccountName "terminationGracePeriodSeconds" (add $timeout 30) }}
      {{- range $field, $value := $worker.pod }}
      {{- $_ := set $pod $field $value }}
      {{- end }}
      enableServiceLinks: false
      automountServiceAccountToken: false
      {{- include "corndogs.pod" (dict "root" $ "changes" $pod) | trim | nindent 6 }}
      containers:
        - name: worker
          image: {{ include "corndogs.image" $ }}
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          args:
            {{- include "corndogs.arguments" (concat $args ($worker.extraArgs | default list)) | trim | nindent 12 }}
          env:
            {{- include "corndogs.variables" (list $env ($worker.env | default list)) | trim | nindent 12 }}
          resources:
            {{- $worker.resources | default (fromYaml "{requests: {cpu: 50m, memory: 64Mi}, limits: {memory: 256Mi}}") | toYaml | nindent 12 }}
          securityContext:
            {{- toYaml $.Values.securityContext | nindent 12 }}
          volumeMounts:
            {{- range $volume, $secret := $secrets }}
            {{- if first $secret }}
            - name: {{ $volume }}
              mountPath: /{{ $volume }}
              readOnly: true
            {{- end }}
            {{- end }}
            {{- with $worker.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        {{- range $volume, $secret := $secrets }}
        {{- if first $secret }}
        - name: {{ $volume }}
          secret:
            secretName: {{ first $secret | quote }}
            defaultMode: 0440
            items:
              {{- range rest $secret }}
              - key: {{ . }}
                path: {{ . }}
              {{- end }}
        {{- end }}
        {{- end }}
        {{- with $worker.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
{{- end }}
