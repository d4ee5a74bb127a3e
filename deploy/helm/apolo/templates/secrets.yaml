{{- if .Values.secrets.create }}
{{- with .Values.secrets }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ .discord | quote }}
  labels: {{- include "apolo.labels" $ | nindent 4 }}
stringData:
  token: {{ required "secrets.create needs secrets.discordToken" .discordToken | trim | quote }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ .authority | quote }}
  labels: {{- include "apolo.labels" $ | nindent 4 }}
stringData:
  ca.crt: {{ required "secrets.create needs secrets.caCrt, which `apolo ca create` makes" .caCrt | quote }}
  ca.key: {{ required "secrets.create needs secrets.caKey, which `apolo ca create` makes" .caKey | quote }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ .tokens | quote }}
  labels: {{- include "apolo.labels" $ | nindent 4 }}
stringData:
  api-token: {{ required "secrets.create needs secrets.apiToken" .apiToken | quote }}
  bot-token: {{ required "secrets.create needs secrets.botToken" .botToken | quote }}
{{- end }}
{{- end }}
