{{- $monitoring := .Values.monitoring | default dict }}
{{- $wrapperPort := printf ":%d" (index .Values.settings "wrapper-port" | default 8947 | int) }}
{{- $sidecarPort := printf ":%d" (index .Values.settings "label-port" | default 8948 | int) }}
{{- range $file, $enabled := dict "podmonitor-webhook" $monitoring.podMonitors "podmonitor-servers" $monitoring.podMonitors "rules" $monitoring.rules }}
{{- if $enabled }}
{{- /* The placeholder keeps the two replacements apart, in case one port is set to the other's default. */}}
{{- $object := $.Files.Get (printf "monitoring/%s.yaml" $file) | replace ":8948" ":LABEL" | replace ":8947" $wrapperPort | replace ":LABEL" $sidecarPort | fromYaml }}
{{- $_ := set $object.metadata "namespace" $.Release.Namespace }}
{{- $_ := merge $object.metadata.labels ($monitoring.labels | default dict) }}
{{- range $object.spec.groups }}
{{- range $rule := .rules }}
{{- if hasKey $rule.labels "namespace" }}
{{- $_ := set $rule.labels "namespace" $.Release.Namespace }}
{{- end }}
{{- /* Only a released chart knows the address of the manual. */}}
{{- with $docsUrl := index $.Chart.Annotations "docsUrl" }}
{{- $_ := set $rule.annotations "runbook_url" (printf "%s/monitoring.md#alerts" $docsUrl) }}
{{- end }}
{{- end }}
{{- end }}
---
{{ toYaml $object }}
{{- end }}
{{- end }}
{{- if $monitoring.dashboard }}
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
