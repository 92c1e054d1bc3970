{{- include "dkron-ha.object" (list . "serviceaccount") }}
---
{{- $clusterRole := include "dkron-ha.object" (list . "clusterrole") | fromYaml }}
{{- $role := include "dkron-ha.object" (list . "role") | fromYaml }}
{{- /* Without the controller, keep only the webhook's rules. */}}
{{- if eq .Values.controller "never" }}
{{- $_ := set $clusterRole "rules" (slice $clusterRole.rules 0 5) }}
{{- $rules := list }}
{{- range $role.rules }}
{{- if not (has "leases" .resources) }}
{{- $rules = append $rules . }}
{{- end }}
{{- end }}
{{- $_ := set $role "rules" $rules }}
{{- end }}
{{- /* Only the built-in CA patches caBundle and needs access to a Secret. */}}
{{- if ne .Values.certificates "self" }}
{{- range $clusterRole.rules }}
{{- if has "mutatingwebhookconfigurations" .resources }}
{{- $_ := set . "verbs" (without .verbs "patch") }}
{{- end }}
{{- end }}
{{- $rules := list }}
{{- range $role.rules }}
{{- if not (has "secrets" .resources) }}
{{- $rules = append $rules . }}
{{- end }}
{{- end }}
{{- $_ := set $role "rules" $rules }}
{{- end }}
{{ toYaml $clusterRole }}
---
{{ include "dkron-ha.object" (list . "clusterrolebinding") }}
---
{{ include "dkron-ha.object" (list . "server-clusterrole") }}
---
{{ include "dkron-ha.object" (list . "agent-clusterrole") }}
---
{{ include "dkron-ha.object" (list . "jobs-clusterrole") }}
---
{{ toYaml $role }}
---
{{ include "dkron-ha.object" (list . "rolebinding") }}
