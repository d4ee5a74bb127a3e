{{/*
Helm reads each number of a values file, --set-json or --reuse-values as a float64, which a template prints as
3.276799e+06. This replaces the numbers in .Values: with their digits where Kubernetes wants a string, and whole numbers
elsewhere with integers. Each template that can print a number includes it first. `global` belongs to a parent chart.
*/}}
{{- define "apolo.numbers" -}}
{{- range $key, $value := omit .Values "global" -}}
  {{- $entry := dict "path" $key "value" $value -}}
  {{- include "apolo.convert" $entry -}}
  {{- $_ := set $.Values $key $entry.value -}}
{{- end -}}
{{- end -}}

{{/* Takes a dict of `path` and `value`, and replaces its `value`, because a template can return only text. */}}
{{- define "apolo.convert" -}}
{{- if kindIs "map" .value -}}
  {{- $converted := dict -}}
  {{- range $key, $value := .value -}}
    {{- $entry := dict "path" (printf "%s.%s" $.path $key) "value" $value -}}
    {{- include "apolo.convert" $entry -}}
    {{- $_ := set $converted $key $entry.value -}}
  {{- end -}}
  {{- $_ := set . "value" $converted -}}
{{- else if kindIs "slice" .value -}}
  {{- $converted := list -}}
  {{- range $index, $value := .value -}}
    {{- $entry := dict "path" (printf "%s[%d]" $.path $index) "value" $value -}}
    {{- include "apolo.convert" $entry -}}
    {{- $converted = append $converted $entry.value -}}
  {{- end -}}
  {{- $_ := set . "value" $converted -}}
{{- else if has (kindOf .value) (list "float64" "int64") -}}
  {{- /* From 2^53 on, several integers share one float64. An int64 comes from --set, and is exact. */ -}}
  {{- if and (kindIs "float64" .value) (or (ge .value 9007199254740992.0) (le .value -9007199254740992.0)) -}}
    {{- fail (printf "%s is a number too large for Helm to keep exactly. Put it in quotes, or pass it with --set-string" .path) -}}
  {{- end -}}
  {{- if include "apolo.wantsString" .path -}}
    {{- $_ := set . "value" (toJson .value) -}}
  {{- else if eq (float64 .value) (floor .value) -}}
    {{- $_ := set . "value" (int64 .value) -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* Not empty if the value at this path, such as `hosted.env[0].value`, must be a string in a manifest. */}}
{{- define "apolo.wantsString" -}}
{{- $inMap := `^(settings|nodeSelector|podAnnotations|ingress\.annotations|monitoring\.labels)\.|\.matchLabels\.` -}}
{{- $inList := `(^|\.)(command|values)\[\d+\]$` -}}
{{- $field := `\.(name|key|value|tag|size)$` -}}
{{- if regexMatch (list $inMap $inList $field | join "|") . }}true{{ end -}}
{{- end -}}
