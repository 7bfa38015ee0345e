{{- if not .Values.access.existingSecret }}
{{- $name := include "corndogs.accessSecret" . }}
{{- $installed := lookup "v1" "Secret" .Release.Namespace $name }}
{{- $new := dict "cluster-secret" (randAlphaNum 64 | b64enc) }}
{{- range list "operator-token" "worker-token" }}
{{- $_ := set $new . (printf "corndogs_%s" (randAlphaNum 48) | b64enc) }}
{{- end }}
{{- $data := merge (dig "data" dict $installed | deepCopy) $new }}
{{- include "corndogs.keptSecret" (dict "root" . "name" $name "type" "Opaque" "installed" $installed "data" $data) }}
{{- end }}
