{{- include "apolo.numbers" . -}}
{{- with (.Values.hosted).webPort }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "apolo.bot" $ }}-web
  labels: {{- include "apolo.labels" $ | nindent 4 }}
spec:
  type: ClusterIP
  selector: {{- include "apolo.pods" $ | nindent 4 }}
  ports:
    - { name: web, port: 80, targetPort: web, protocol: TCP }
{{- if $.Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "apolo.bot" $ }}-web
  labels: {{- include "apolo.labels" $ | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "apolo.pods" $ | nindent 6 }}
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - podSelector:
            matchLabels: { apolo-web-client: "true" }
        - namespaceSelector:
            matchLabels: { kubernetes.io/metadata.name: {{ $.Values.ingress.controllerNamespace | quote }} }
        {{- with $.Values.networkPolicy.webClients }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        - { port: 7480, protocol: TCP }
    - from:
        - podSelector:
            matchLabels: {{- include "apolo.pods" $ | nindent 14 }}
      ports:
        - { port: {{ . }}, protocol: TCP }
  egress:
    - to:
        - podSelector:
            matchLabels: {{- include "apolo.pods" $ | nindent 14 }}
      ports:
        - { port: {{ . }}, protocol: TCP }
{{- end }}
{{- end }}
