{{- /*
These are hooks, so that no upgrade, rollback or uninstall replaces or deletes the CA that the nodes' volumes belong to.
*/}}
{{- define "apolo.generatedSecret" -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ . | quote }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
{{- end }}
{{- if (.Values.hosted).token }}
{{ include "apolo.generatedSecret" .Values.secrets.discord }}
stringData:
  token: {{ .Values.hosted.token | trim | quote }}
{{- if and .Release.IsInstall (not (lookup "v1" "Secret" .Release.Namespace .Values.secrets.authority)) }}
{{- /* apolo reads PKCS #8, which Helm writes only for this kind of key. */}}
{{- $ca := genCAWithKey "apolo cluster CA" 3650 (genPrivateKey "ed25519") }}
---
{{ include "apolo.generatedSecret" .Values.secrets.authority }}
stringData:
  ca.crt: {{ $ca.Cert | quote }}
  ca.key: {{ $ca.Key | quote }}
{{- end }}
{{- if and .Release.IsInstall (not (lookup "v1" "Secret" .Release.Namespace .Values.secrets.tokens)) }}
---
{{ include "apolo.generatedSecret" .Values.secrets.tokens }}
stringData:
  api-token: {{ randAlphaNum 48 | quote }}
  bot-token: {{ randAlphaNum 48 | quote }}
{{- end }}
{{- end }}
