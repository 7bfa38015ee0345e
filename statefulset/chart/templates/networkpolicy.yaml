{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "corndogs.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "corndogs.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "corndogs.selector" . | nindent 6 }}
  policyTypes:
    - Ingress
  ingress:
    - ports:
        - port: peer
      from:
        - podSelector:
            matchLabels:
              {{- include "corndogs.selector" . | nindent 14 }}
        {{- /* Also without hooks.enabled: the upgrade that enables them runs them under the installed policy. */}}
        - podSelector:
            matchLabels:
              {{- include "corndogs.hookSelector" (dict "root" . "kind" "hook") | nindent 14 }}
    {{- $operators := .Values.networkPolicy.operators }}
    {{- if or .Values.backup.to .Values.backup.volumeClaim }}
    {{- $labels := include "corndogs.backupSelector" . | fromYaml }}
    {{- $operators = append $operators (dict "podSelector" (dict "matchLabels" $labels)) }}
    {{- end }}
    {{- with $operators }}
    - ports:
        - port: admin
      from:
        {{- toYaml . | nindent 8 }}
    {{- end }}
    - ports:
        - port: grpc
        {{- range .Values.service.extraPorts }}
        - port: {{ .targetPort | default .port | toJson }}
          protocol: {{ .protocol | default "TCP" }}
        {{- end }}
      {{- with .Values.networkPolicy.clients }}
      from:
        {{- toYaml . | nindent 8 }}
        {{- if $.Values.pushWorkers }}
        - podSelector:
            matchLabels:
              {{- include "corndogs.pushSelector" $ | nindent 14 }}
        {{- end }}
        {{- if $.Values.settings }}
        - podSelector:
            matchLabels:
              {{- include "corndogs.hookSelector" (dict "root" $ "kind" "hook") | nindent 14 }}
        {{- end }}
        {{- if $.Values.test.enabled }}
        - podSelector:
            matchLabels:
              {{- include "corndogs.hookSelector" (dict "root" $ "kind" "test") | nindent 14 }}
        {{- end }}
      {{- end }}
    - ports:
        - port: http
      {{- with .Values.networkPolicy.scrapers }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
