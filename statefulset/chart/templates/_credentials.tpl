{{/*
A secret that outlives the release: .name, .type and .data. .installed is the existing secret, if any.

A hook creates it, so it is in no revision's manifest, and neither a rollback nor an uninstall touches it.
A secret that the release owns and doesn't keep is from chart 0.1.0, and Helm would delete it in this upgrade.
*/}}
{{- define "corndogs.keptSecret" -}}
{{- $release := .root.Release -}}
{{- $annotations := dig "metadata" "annotations" dict .installed -}}
{{- if and (eq (get $annotations "meta.helm.sh/release-name") $release.Name) (not (hasKey $annotations "helm.sh/resource-policy")) -}}
{{- include "corndogs.rejectFirstChart" . -}}
{{- end -}}
{{- if ne (toJson .data) (toJson .installed.data) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ .name }}
  namespace: {{ $release.Namespace }}
  labels:
    {{- include "corndogs.labels" .root | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation
    meta.helm.sh/release-name: {{ quote $release.Name }}
    meta.helm.sh/release-namespace: {{ quote $release.Namespace }}
type: {{ .type }}
data:
  {{- toYaml .data | nindent 2 }}
{{- end }}
{{- end -}}

{{/* The access file. It refers to the generated tokens by file name, so it contains neither of them. */}}
{{- define "corndogs.rules" -}}
[[caller]]
name = "operator"
token_files = ["operator-token"]
may = [{ roles = ["admin"], queues = ["*"] }]

[[caller]]
name = "worker"
token_files = ["worker-token"]
may = [{ roles = ["submit", "work"], queues = ["*"] }]

{{ .Values.access.rules }}
{{- with .Values.access.kubernetesIssuer }}

[[issuer]]
name = {{ quote . }}
audience = "corndogs"
discover = true
keys_url = "https://kubernetes.default.svc/openid/v1/jwks"
ca = "/kubernetes/ca.crt"
token_file = "/kubernetes/token"
{{- end }}
{{ end -}}

{{/* The volumes with the nodes' credentials and certificates. .rules is the suffix of the secret with the access file. */}}
{{- define "corndogs.credentialVolumes" -}}
{{- $root := .root -}}
- name: access
  {{- with $root.Values.access.existingSecret }}
  secret:
    secretName: {{ . }}
    defaultMode: 0440
  {{- else }}
  projected:
    defaultMode: 0440
    sources:
      - secret:
          name: {{ include "corndogs.accessSecret" $root }}
      - secret:
          name: {{ include "corndogs.fullname" $root }}-{{ .rules }}
  {{- end }}
{{- if $root.Values.access.kubernetesIssuer }}
- name: kubernetes-issuer
  projected:
    defaultMode: 0440
    sources:
      - serviceAccountToken:
          path: token
      - configMap:
          name: kube-root-ca.crt
{{- end }}
{{- with include "corndogs.clientTls" $root }}
- name: client-tls
  secret:
    secretName: {{ . }}
    defaultMode: 0440
{{- end }}
{{- with ($root.Values.notifications).secretName }}
- name: notifications
  secret:
    secretName: {{ . }}
    defaultMode: 0440
{{- end }}
{{- with $root.Values.tls.peer.secretName }}
- name: peer-tls
  secret:
    secretName: {{ . }}
    defaultMode: 0440
{{- end }}
{{- end -}}

{{- define "corndogs.credentialMounts" -}}
- name: access
  mountPath: /access
  readOnly: true
{{- if .Values.access.kubernetesIssuer }}
- name: kubernetes-issuer
  mountPath: /kubernetes
  readOnly: true
{{- end }}
{{- if include "corndogs.clientTls" . }}
- name: client-tls
  mountPath: /tls/client
  readOnly: true
{{- end }}
{{- if (.Values.notifications).secretName }}
- name: notifications
  mountPath: /notifications
  readOnly: true
{{- end }}
{{- if .Values.tls.peer.secretName }}
- name: peer-tls
  mountPath: /tls/peer
  readOnly: true
{{- end }}
{{- end -}}
