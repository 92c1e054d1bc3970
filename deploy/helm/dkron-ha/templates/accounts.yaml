{{- include "dkron-ha.object" (list . "serviceaccount") }}
---
{{- $role := include "dkron-ha.object" (list . "clusterrole") | fromYaml }}
{{- $own := include "dkron-ha.object" (list . "role") | fromYaml }}
{{- if eq .Values.controller "never" }}
{{- $rules := list }}
{{- range $role.rules }}
{{- if or (has "statefulsets" .resources) (has "mutatingwebhookconfigurations" .resources) }}
{{- $rules = append $rules . }}
{{- end }}
{{- end }}
{{- $_ := set $role "rules" $rules }}
{{- $rules = list }}
{{- range $own.rules }}
{{- if not (has "leases" .resources) }}
{{- $rules = append $rules . }}
{{- end }}
{{- end }}
{{- $_ := set $own "rules" $rules }}
{{- end }}
{{- if ne .Values.certificates "self" }}
{{- range $role.rules }}
{{- if has "mutatingwebhookconfigurations" .resources }}
{{- $_ := set . "verbs" (without .verbs "patch") }}
{{- end }}
{{- end }}
{{- $rules := list }}
{{- range $own.rules }}
{{- if not (has "secrets" .resources) }}
{{- $rules = append $rules . }}
{{- end }}
{{- end }}
{{- $_ := set $own "rules" $rules }}
{{- end }}
{{ toYaml $role }}
---
{{ include "dkron-ha.object" (list . "clusterrolebinding") }}
---
{{ include "dkron-ha.object" (list . "server-clusterrole") }}
---
{{ include "dkron-ha.object" (list . "agent-clusterrole") }}
---
{{ include "dkron-ha.object" (list . "jobs-clusterrole") }}
---
{{ toYaml $own }}
---
{{ include "dkron-ha.object" (list . "rolebinding") }}
