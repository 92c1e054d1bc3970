{{- $object := include "dkron-ha.object" (list . "deployment") | fromYaml }}
{{- $pod := $object.spec.template.spec }}
{{- $container := first $pod.containers }}
{{- $args := list "serve" }}
{{- if ne .Values.certificates "self" }}
{{- $args = append $args "--cert-dir=/certs" }}
{{- $_ := set $container "volumeMounts" (list (dict "name" "certs" "mountPath" "/certs" "readOnly" true)) }}
{{- $_ := set $pod "volumes" (list (dict "name" "certs" "secret" (dict "secretName" "dkron-ha-tls" "defaultMode" 292))) }}
{{- end }}
{{- if ne .Values.controller "auto" }}
{{- $args = append $args (printf "--controller=%s" .Values.controller) }}
{{- end }}
{{- if ne .Release.Namespace "dkron-ha" }}
{{- $args = append $args (printf "--namespace=%s" .Release.Namespace) }}
{{- end }}
{{- range $name, $value := .Values.settings }}
{{- $args = append $args (printf "--%s=%v" $name $value) }}
{{- range $container.ports }}
{{- if eq $name (printf "%s-port" .name) }}
{{- $_ := set . "containerPort" $value }}
{{- end }}
{{- end }}
{{- end }}
{{- /*
A release records its image's digest in Chart.yaml. As a default of image.digest it would override a user's image.tag,
and `helm upgrade --reuse-values` would keep the previous release's image.
*/}}
{{- $defaultTag := list .Chart.AppVersion (index .Chart.Annotations "imageDigest") | compact | join "@" }}
{{- $image := printf "%s:%s" .Values.image.repository (.Values.image.tag | default $defaultTag) }}
{{- if .Values.image.digest }}
{{- $image = printf "%s@%s" .Values.image.repository .Values.image.digest }}
{{- end }}
{{- if ne $image $container.image }}
{{- $args = append $args (printf "--image=%s" $image) }}
{{- $_ := set $container "image" $image }}
{{- end }}
{{- if ne .Values.image.pullPolicy $container.imagePullPolicy }}
{{- $args = append $args (printf "--image-pull-policy=%s" .Values.image.pullPolicy) }}
{{- $_ := set $container "imagePullPolicy" .Values.image.pullPolicy }}
{{- end }}
{{- $_ := set $container "args" $args }}
{{- $_ := set $container "resources" .Values.resources }}
{{- $_ := set $object.spec "replicas" .Values.replicas }}
{{- range $field := list "priorityClassName" "imagePullSecrets" "nodeSelector" "tolerations" }}
{{- with index $.Values $field }}
{{- $_ := set $pod $field . }}
{{- end }}
{{- end }}
{{- with .Values.podAnnotations }}
{{- $_ := set $object.spec.template.metadata "annotations" . }}
{{- end }}
{{ toYaml $object }}
