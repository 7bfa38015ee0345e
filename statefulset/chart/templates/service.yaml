{{- include "corndogs.checkClusterIP" . -}}
# The client service, which routes to ready pods.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "corndogs.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "corndogs.labels" . | nindent 4 }}
    app.kubernetes.io/component: clients
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- with .Values.service.clusterIP }}
  clusterIP: {{ . }}
  {{- end }}
  {{- with .Values.service.loadBalancerClass }}
  loadBalancerClass: {{ . }}
  {{- end }}
  {{- with .Values.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  selector:
    {{- include "corndogs.selector" . | nindent 4 }}
  ports:
    - name: grpc
      port: {{ .Values.service.port }}
      targetPort: grpc
      {{- if not (include "corndogs.clientTls" .) }}
      appProtocol: kubernetes.io/h2c
      {{- end }}
    {{- with .Values.service.extraPorts }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
