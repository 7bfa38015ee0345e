{{/* The environment variable for an option. */}}
{{- define "corndogs.variable" -}}
{{- printf "CORNDOGS_%s" (. | upper | replace "-" "_") -}}
{{- end -}}

{{/* The server's environment variables. */}}
{{- define "corndogs.serverVariables" -}}
# The node finds its id in CORNDOGS_MEMBERS by this pod's host name.
- name: CORNDOGS_NODE_ID
  value: auto
- name: CORNDOGS_MEMBERS
  valueFrom:
    configMapKeyRef:
      name: {{ include "corndogs.membersConfigMap" . }}
      key: members
{{- /* These names are not in CORNDOGS_DEFAULTS, where an image that lacks one would reject it. */}}
{{- $clusterName := printf "%s/%s" .Release.Namespace .Release.Name | trunc 64 }}
{{- range $name, $value := dict "cluster-name" $clusterName "remote-dashboard" "false" "auto-join" .Values.autoJoin "auto-replace" .Values.autoReplace "election-timeout" .Values.electionTimeout }}
{{- if and $value (not (hasKey (default dict $.Values.options) $name)) }}
- name: {{ include "corndogs.variable" $name }}
  value: {{ quote $value }}
{{- end }}
{{- end }}
- name: CORNDOGS_LISTEN
  value: {{ printf "%s:%d" .Values.bindAddress (int .Values.ports.client) | quote }}
- name: CORNDOGS_PEER_LISTEN
  value: {{ printf "%s:%d" .Values.bindAddress (int .Values.ports.peer) | quote }}
- name: CORNDOGS_HTTP_LISTEN
  value: {{ printf "%s:%d" .Values.bindAddress (int .Values.ports.http) | quote }}
- name: CORNDOGS_ADMIN_LISTEN
  value: {{ printf "%s:%d" .Values.bindAddress (int .Values.ports.admin) | quote }}
- name: CORNDOGS_DATA_DIR
  value: /data
- name: CORNDOGS_ACCESS
  value: /access/{{ empty .Values.access.existingSecret | ternary "rules" "access" }}.toml
{{- if not .Values.tls.peer.secretName }}
- name: CORNDOGS_CLUSTER_SECRET
  value: /access/cluster-secret
{{- end }}
# Commands run with `kubectl exec` get full access, because any user who can run them can also read these files.
- name: CORNDOGS_ADDRESS
  value: {{ printf "localhost:%d" (int .Values.ports.admin) | quote }}
- name: CORNDOGS_TOKEN_FILE
  value: /access/operator-token
{{- if .Values.tls.certificates }}
- name: CORNDOGS_TLS_CA
  value: /tls/client/ca.crt
{{- end }}
{{- if include "corndogs.clientTls" . }}
- name: CORNDOGS_TLS_CERT
  value: /tls/client/tls.crt
- name: CORNDOGS_TLS_KEY
  value: /tls/client/tls.key
{{- if .Values.tls.client.verifyClients }}
- name: CORNDOGS_TLS_CLIENT_CA
  value: /tls/client/ca.crt
{{- end }}
{{- end }}
{{- if .Values.tls.peer.secretName }}
- name: CORNDOGS_PEER_TLS_CERT
  value: /tls/peer/tls.crt
- name: CORNDOGS_PEER_TLS_KEY
  value: /tls/peer/tls.key
- name: CORNDOGS_PEER_TLS_CA
  value: /tls/peer/ca.crt
{{- end }}
{{- if (.Values.notifications).secretName }}
- name: CORNDOGS_NOTIFY_URL_FILE
  value: /notifications/url
{{- with .Values.notifications.format }}
- name: CORNDOGS_NOTIFY_FORMAT
  value: {{ quote . }}
{{- end }}
{{- if .Values.notifications.signed }}
- name: CORNDOGS_NOTIFY_SECRET_FILE
  value: /notifications/signing-key
{{- end }}
{{- end }}
{{- with (.Values.notifications).dashboardUrl }}
- name: CORNDOGS_DASHBOARD_URL
  value: {{ quote . }}
{{- end }}
{{- range $name, $value := .Values.options }}
- name: {{ include "corndogs.variable" $name }}
  value: {{ include "corndogs.text" $value | quote }}
{{- end }}
{{- end -}}

{{/*
Lists the environment variables that are only chart defaults, so that a file passed with --config overrides them. If the operator has
overridden one, the chart's value is still passed as the default, which lets a node detect data left in the old location.
*/}}
{{- define "corndogs.defaults" -}}
{{- $replaced := dict -}}
{{- range .more -}}{{- $_ := set $replaced .name true -}}{{- end -}}
{{- $own := dict -}}
{{- range fromYamlArray .own -}}{{- $_ := set $own .name .value -}}{{- end -}}
{{- $defaults := list -}}
{{- range list "access" "admin-listen" "cluster-secret" "data-dir" "http-listen" "listen" "log-format" -}}
{{- $variable := include "corndogs.variable" . -}}
{{- $value := get $own $variable -}}
{{- /* The chart's own value for this option; any other value was set by the operator. */ -}}
{{- $isOwn := and $value (or (ne . "log-format") (eq $value "json")) -}}
{{- if and $isOwn (hasKey $replaced $variable) -}}
{{- $defaults = append $defaults (printf "%s=%s" . $value) -}}
{{- else if $isOwn -}}
{{- $defaults = append $defaults . -}}
{{- end -}}
{{- end -}}
- name: CORNDOGS_DEFAULTS
  value: {{ join " " $defaults | quote }}
{{- end -}}

{{/* The environment variables that backup jobs use to reach the nodes. */}}
{{- define "corndogs.backupVariables" -}}
- name: CORNDOGS_ADDRESS
  value: {{ printf "%s-admin.%s.svc.%s:%d" (include "corndogs.fullname" .) .Release.Namespace .Values.clusterDomain (int .Values.ports.admin) | quote }}
- name: CORNDOGS_TOKEN_FILE
  value: /access/operator-token
{{- if include "corndogs.clientTls" . }}
- name: CORNDOGS_TLS_CA
  value: /tls/client/ca.crt
{{- end }}
{{- end -}}
