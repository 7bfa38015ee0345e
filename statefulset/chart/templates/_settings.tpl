{{/* Fails if YAML may have changed what the user wrote. .value is at the list .keys, such as settings, queue, mail, retention. */}}
{{- define "corndogs.checkSettingsMap" -}}
{{- $path := join "." .keys -}}
{{- $keys := concat .keys (list "" "" "" "" "") -}}
{{- $isStage := and (hasPrefix "queue" (lower (index $keys 1))) (hasPrefix "stage" (lower (index $keys 3))) -}}
{{- $option := index $keys (ternary 5 3 $isStage) | lower | replace "-" "" | replace "_" "" -}}
{{- if kindIs "map" .value -}}
{{- range $key, $value := .value -}}
{{- if has $key (list "true" "false") -}}
{{- fail (printf "%s has the key %s, which is how YAML reads y, n, yes, no, on and off\nhint: quote the key; if its name is %s, pass the settings as TOML" $path $key $key) -}}
{{- end -}}
{{- include "corndogs.checkSettingsMap" (dict "keys" (append $.keys $key) "value" $value) -}}
{{- end -}}
{{- else if kindIs "slice" .value -}}
{{- range .value -}}
{{- if not (kindIs "string" .) -}}{{- fail (printf "%s contains %s, which is not a string\nhint: quote it" $path (toJson .)) -}}{{- end -}}
{{- end -}}
{{- else if kindIs "bool" .value -}}
{{- $switches := list "fair" "deadstopsorder" "dueorder" "releaseskey" "smooth" "countfromend" "paused" "keepresult" "queuemaxattempts" "queueretrybackoff" -}}
{{- if not (has $option $switches) -}}
{{- fail (printf "%s is %t, which is how YAML reads y, n, yes, no, on and off\nhint: quote the value, as in \"off\"" $path .value) -}}
{{- end -}}
{{- else if and (kindIs "float64" .value) (has $option (list "payload" "metadata" "uniquekey")) -}}
{{- fail (printf "%s is a number, so YAML may have changed its digits\nhint: quote it" $path) -}}
{{- end -}}
{{- end -}}

{{/* A ConfigMap with the value `settings` as a settings file: .suffix, and .annotations for a hook. */}}
{{- define "corndogs.settingsConfigMap" -}}
{{- $root := .root -}}
{{- $file := $root.Values.settings -}}
{{- if kindIs "map" $file -}}{{- $file = toToml $file -}}{{- end -}}
{{- if gt (len $file) 1048576 -}}
{{- fail (printf "settings has %d bytes as TOML, but a ConfigMap holds at most 1 MiB\nhint: remove the value, and run `corndogs settings apply` instead" (len $file)) -}}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "corndogs.fullname" $root }}-{{ .suffix }}
  namespace: {{ $root.Release.Namespace }}
  labels:
    {{- include "corndogs.labels" $root | nindent 4 }}
  {{- with .annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
data:
  {{- /* Helm deletes the text <no value> from its output. */}}
  settings.toml: {{ quote $file | replace "<no value>" "\\x3cno value>" }}
{{- end -}}

{{/*
What the check adds to its pod, as YAML. It applies the settings to an empty server of the new image, which needs no cluster:
the installed one may be paused, unavailable, or of an earlier release. Only the pod itself can reach that server.
*/}}
{{- define "corndogs.settingsCheck" -}}
sidecars:
  - name: empty-server
    {{- include "corndogs.hookContainer" (dict "root" .) | nindent 4 }}
    restartPolicy: Always
    args: [run, --data-dir, /settings-scratch, --listen, "127.0.0.1:5080", --http-listen, "127.0.0.1:8080"]
    startupProbe:
      exec:
        command: [/corndogs, queue, names]
      periodSeconds: 1
      timeoutSeconds: 10
      failureThreshold: {{ int64 .Values.hooks.timeoutSeconds }}
    volumeMounts:
      - {name: settings-scratch, mountPath: /settings-scratch}
containers:
  - name: settings
    {{- include "corndogs.hookContainer" (dict "root" .) | nindent 4 }}
    args: [settings, apply, /settings-file/settings.toml, --yes{{ if (.Values.applySettings).prune }}, --prune{{ end }}]
    volumeMounts:
      - {name: settings-file, mountPath: /settings-file, readOnly: true}
volumes:
  - {name: settings-scratch, emptyDir: {}}
  - {name: settings-file, configMap: {name: {{ include "corndogs.fullname" . }}-check}}
{{- end -}}
