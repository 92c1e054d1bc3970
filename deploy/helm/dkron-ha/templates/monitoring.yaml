{{- $wanted := .Values.monitoring | default dict }}
{{- $wrapper := printf ":%d" (index .Values.settings "wrapper-port" | default 8947 | int) }}
{{- $label := printf ":%d" (index .Values.settings "label-port" | default 8948 | int) }}
{{- range $file, $is := dict "podmonitor-webhook" $wanted.podMonitors "podmonitor-servers" $wanted.podMonitors "rules" $wanted.rules }}
{{- if $is }}
{{- $object := $.Files.Get (printf "monitoring/%s.yaml" $file) | replace ":8948" ":LABEL" | replace ":8947" $wrapper | replace ":LABEL" $label | fromYaml }}
{{- $_ := set $object.metadata "namespace" $.Release.Namespace }}
{{- $_ := merge $object.metadata.labels ($wanted.labels | default dict) }}
---
{{ toYaml $object }}
{{- end }}
{{- end }}
{{- if $wanted.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: dkron-ha-dashboard
  namespace: {{ .Release.Namespace }}
  labels:
    grafana_dashboard: "1"
data:
  dkron-ha.json: {{ .Files.Get "monitoring/dkron-ha.json" | toJson }}
{{- end }}
