{{- include "apolo.numbers" . -}}
{{- include "apolo.check" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Values.name }}-config
  labels: {{- include "apolo.labels" . | nindent 4 }}
data:
  APOLO_DISCOVER: dns:{{ include "apolo.bot" . }}-peers
  APOLO_EXPECT: {{ .Values.expect | quote }}
  {{- /* The Service needs this address, also if the values are those of an older chart. `none` closes the port. */}}
  {{- if not .Values.settings.APOLO_GATEWAY_ADDR }}
  APOLO_GATEWAY_ADDR: "[::]:7420"
  {{- end }}
  {{- if and (include "apolo.websocketApi" .) (not .Values.settings.APOLO_BOT_ADDR) }}
  APOLO_BOT_ADDR: "[::]:3001"
  {{- end }}
  {{- $settings := deepCopy .Values.settings }}
  {{- if include "apolo.startsFirst" . }}
  {{- $_ := set $settings "APOLO_DEPLOY" "start-first" }}
  {{- end }}
  {{- if .Values.repeats }}
  {{- $_ := set $settings "APOLO_REPEATS" "on" }}
  {{- end }}
  {{- with .Values.holdCommands }}
  {{- $_ := set $settings "APOLO_HOLD_COMMANDS" . }}
  {{- end }}
  {{- if (.Values.hosted).image }}
  {{- $_ := set $settings "APOLO_HTTP_ADDR" (printf "[::]:%s" (include "apolo.httpPort" .)) }}
  {{- $_ := set $settings "APOLO_BOT_MOVES" ($settings.APOLO_BOT_MOVES | default "always") }}
  {{- with .Values.hosted.webPort }}
  {{- $_ := set $settings "APOLO_WEB_FORWARD" (printf "7480:%d" (int .)) }}
  {{- end }}
  {{- end }}
  {{- range $name, $value := $settings }}
  {{- if not (kindIs "invalid" $value) }}
  {{ $name }}: {{ $value | toString | quote }}
  {{- end }}
  {{- end }}
