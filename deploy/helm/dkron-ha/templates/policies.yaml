{{ include "dkron-ha.object" (list . "validatingadmissionpolicy") }}
---
{{ include "dkron-ha.object" (list . "validatingadmissionpolicybinding") }}
---
{{ include "dkron-ha.object" (list . "deletions-policy") }}
---
{{ include "dkron-ha.object" (list . "deletions-policybinding") }}
---
{{ include "dkron-ha.object" (list . "controller-policy") }}
---
{{ include "dkron-ha.object" (list . "controller-policybinding") }}
---
{{ include "dkron-ha.object" (list . "jobs-policy") }}
---
{{ include "dkron-ha.object" (list . "jobs-policybinding") }}
{{- if ne .Values.guard "off" }}
---
{{ include "dkron-ha.object" (list . "guard") }}
{{- range list "guard-injection" "guard-injected" }}
{{- $binding := include "dkron-ha.object" (list $ .) | fromYaml }}
{{- $_ := set $binding.spec.paramRef "namespace" $.Release.Namespace }}
{{- include "dkron-ha.exclude" (dict "selector" $binding.spec.matchResources.namespaceSelector "namespace" $.Release.Namespace) }}
{{- if eq $.Values.guard "warn" }}
{{- $_ := set $binding.spec "validationActions" (list "Warn" "Audit") }}
{{- end }}
---
{{ toYaml $binding }}
{{- end }}
{{- end }}
