{{- define "corndogs.settingsContainer" -}}
{{- $own := default dict .root.Values.applySettings -}}
{{- $args := list "settings" "apply" "/settings-file/settings.toml" -}}
{{- if $own.prune -}}{{- $args = concat $args (list "--prune" "--confirm-prune") -}}{{- end -}}
{{- /* The confirmation was for the upgrade to this revision, not for a later rollback to it. */ -}}
{{- if and $own.confirmDeletion (not .isRollback) -}}{{- $args = append $args "--yes" -}}{{- end -}}
- name: settings
  {{- include "corndogs.hookContainer" (dict "root" .root) | nindent 2 }}
  args:
    {{- concat $args (include "corndogs.clientFlags" .root | fromJsonArray) (default list $own.extraArgs) | include "corndogs.arguments" | trim | nindent 4 }}
  env:
    {{- include "corndogs.clientVariables" (dict "root" .root "token" "operator-token") | nindent 4 }}
    - name: CORNDOGS_SETTINGS_WAIT
      value: {{ printf "%ds" .seconds | quote }}
  volumeMounts:
    {{- append .mounts (dict "name" "settings-file" "mountPath" "/settings-file" "readOnly" true) | toYaml | nindent 4 }}
{{- end }}

{{- if .Values.settings }}
{{- if not .Values.hooks.enabled }}
{{- fail "settings has no effect, because hooks.enabled is false\nhint: enable the hooks, or remove the value and run `corndogs settings apply` instead" }}
{{- end }}
{{- include "corndogs.checkSettingsMap" (dict "keys" (list "settings") "value" .Values.settings) }}
# Not a hook, because Argo CD would not notice its changes.
{{ include "corndogs.settingsConfigMap" (dict "root" . "suffix" "settings") }}
{{- if .Values.replicas }}
{{- $files := include "corndogs.hookFiles" (dict "root" . "rules" "rules" "awaits" true) | fromJson }}
{{- $file := dict "name" "settings-file" "configMap" (dict "name" (printf "%s-settings" (include "corndogs.fullname" .))) }}
{{- $job := dict "root" . "weight" 4 }}
{{- $_ := set $job "retries" true }}
{{- $_ := set $job "keepsLog" true }}
{{- $_ := set $job "seconds" (add .Values.hooks.waitSeconds .Values.hooks.timeoutSeconds) }}
{{- $_ := set $job "volumes" (append $files.volumes $file | toYaml) }}
{{- range $suffix, $events := dict "settings" "post-install,post-upgrade" "revert" "post-rollback" }}
{{- $container := dict "root" $ "mounts" $files.mounts "seconds" $job.seconds "isRollback" (eq $suffix "revert") }}
{{- $own := dict "suffix" $suffix "events" $events "containers" (include "corndogs.settingsContainer" $container) }}
{{- range $key, $value := $own }}{{ $_ := set $job $key $value }}{{ end }}
---
# Retries, because without --wait the nodes are still starting or being replaced.
{{ include "corndogs.hookJob" $job }}
{{- end }}
{{- end }}
{{- end }}
