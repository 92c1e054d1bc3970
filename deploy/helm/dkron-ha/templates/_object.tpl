{{/*
Loads a manifest from objects/ (a copy of deploy/base) and moves it into the release's namespace. The other templates
then change only the fields that depend on values.

Argument: a list of the root context and the manifest's file name without ".yaml".
*/}}
{{- define "dkron-ha.object" -}}
{{- $root := index . 0 -}}
{{- $object := $root.Files.Get (printf "objects/%s.yaml" (index . 1)) | fromYaml -}}
{{- if hasKey $object.metadata "namespace" -}}
{{- $_ := set $object.metadata "namespace" $root.Release.Namespace -}}
{{- end -}}
{{- range $object.subjects -}}
{{- $_ := set . "namespace" $root.Release.Namespace -}}
{{- end -}}
{{- toYaml $object -}}
{{- end -}}

{{/*
Edits a namespace selector in place, so that it excludes the release's namespace instead of the default, dkron-ha.

Argument: a dict with the keys "selector" and "namespace".
*/}}
{{- define "dkron-ha.exclude" -}}
{{- range .selector.matchExpressions -}}
{{- if eq .key "kubernetes.io/metadata.name" -}}
{{- $others := without .values "dkron-ha" -}}
{{- $_ := set . "values" (ternary $others (append $others $.namespace) (has $.namespace $others)) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/*
Edits a webhook in place, so that its namespace selector keeps the expressions that the platform has added, as AKS does.
Helm 4 uses server-side apply, which fails if the selector differs from the one that another field manager has written.

Argument: a dict with the keys "webhook" and "live". The latter is the stored MutatingWebhookConfiguration, or empty.
*/}}
{{- define "dkron-ha.keepAddedExpressions" -}}
{{- $selector := .webhook.namespaceSelector -}}
{{- range .live.webhooks -}}
{{- if eq .name $.webhook.name -}}
{{- range (.namespaceSelector | default dict).matchExpressions -}}
{{- if not (or (hasPrefix "dkron-ha.io/" .key) (eq .key "kubernetes.io/metadata.name")) -}}
{{- $_ := set $selector "matchExpressions" (append $selector.matchExpressions .) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
