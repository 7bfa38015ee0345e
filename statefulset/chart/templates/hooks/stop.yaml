{{- $plan := include "corndogs.plan" . | fromJson }}
{{- if or $plan.stops $plan.hasPlaceholder }}
{{- $labels := include "corndogs.hookSelector" (dict "root" . "kind" "stop") }}
# Stops all nodes together for a restore, without a pod that has access to the Kubernetes API. Helm deletes the nodes' StatefulSet to
# create this hook of the same name, deletes the hook when the nodes are gone, and then creates the nodes' StatefulSet again.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "corndogs.fullname" . }}
  {{- /* Helm supplies the namespace. With it, a Kustomize post-renderer such as Flux's would reject this hook as a duplicate. */}}
  labels:
    {{- include "corndogs.labels" . | nindent 4 }}
  annotations:
    corndogs/placeholder: "true"
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "2"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  serviceName: {{ include "corndogs.peers" . }}
  replicas: 0
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      {{- $labels | nindent 6 }}
  template:
    metadata:
      labels:
        {{- $labels | nindent 8 }}
    spec:
      {{- include "corndogs.pod" (dict "root" .) | trim | nindent 6 }}
      containers:
        - name: placeholder
          {{- include "corndogs.hookContainer" (dict "root" .) | nindent 10 }}
{{- end }}
