apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "apolo.bot" . }}
  labels: {{- include "apolo.labels" . | nindent 4 }}
automountServiceAccountToken: false
{{- if .Values.scaleInOrder }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "apolo.bot" . }}
  labels: {{- include "apolo.labels" . | nindent 4 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    resourceNames: [{{ include "apolo.bot" . }}]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "apolo.bot" . }}
  labels: {{- include "apolo.labels" . | nindent 4 }}
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ include "apolo.bot" . }} }
subjects:
  - { kind: ServiceAccount, name: {{ include "apolo.bot" . }}, namespace: {{ .Release.Namespace | quote }} }
{{- end }}
