{{- $object := include "dkron-ha.object" (list . "mutatingwebhookconfiguration") | fromYaml }}
{{- if eq .Values.certificates "cert-manager" }}
{{- $_ := set $object.metadata "annotations" (dict "cert-manager.io/inject-ca-from" (printf "%s/dkron-ha" .Release.Namespace)) }}
{{- end }}
{{- $live := lookup $object.apiVersion $object.kind "" $object.metadata.name }}
{{- range $object.webhooks }}
{{- $_ := set .clientConfig.service "namespace" $.Release.Namespace }}
{{- include "dkron-ha.exclude" (dict "selector" .namespaceSelector "namespace" $.Release.Namespace) }}
{{- include "dkron-ha.keepAddedExpressions" (dict "webhook" . "live" $live) }}
{{- if and $.Values.caBundle (eq $.Values.certificates "files") }}
{{- $_ := set .clientConfig "caBundle" ($.Values.caBundle | b64enc) }}
{{- end }}
{{- end }}
{{ toYaml $object }}
