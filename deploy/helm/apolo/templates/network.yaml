{{- include "apolo.numbers" . -}}
{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "apolo.bot" . }}
  labels: {{- include "apolo.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "apolo.pods" . | nindent 6 }}
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- include "apolo.pods" . | nindent 14 }}
      ports:
        - { port: 7400, protocol: UDP }
    {{- with .Values.networkPolicy.readers }}
    - from: {{- toYaml . | nindent 8 }}
      ports:
        - { port: {{ include "apolo.httpPort" $ }}, protocol: TCP }
    {{- end }}
    - from:
        - podSelector:
            matchLabels: { apolo-gateway-client: "true" }
        {{- with .Values.networkPolicy.gatewayClients }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      ports:
        - { port: 7420, protocol: TCP }
        {{- if include "apolo.websocketApi" . }}
        - { port: 3001, protocol: TCP }
        {{- end }}
    {{- if .Values.ingress.enabled }}
    - from:
        - namespaceSelector:
            matchLabels: { kubernetes.io/metadata.name: {{ .Values.ingress.controllerNamespace | quote }} }
      ports:
        - { port: {{ include "apolo.httpPort" $ }}, protocol: TCP }
    {{- end }}
  egress:
    - to:
        - podSelector:
            matchLabels: {{- include "apolo.pods" . | nindent 14 }}
      ports:
        - { port: 7400, protocol: UDP }
    {{- include "apolo.egress" . | nindent 4 }}
    {{- if and .Values.networkPolicy.voice (not (.Values.app).enabled) }}
    {{- include "apolo.voice" . | nindent 4 }}
    {{- end }}
    {{- if .Values.scaleInOrder }}
    - to:
        - ipBlock: { cidr: 10.0.0.0/8 }
        - ipBlock: { cidr: 172.16.0.0/12 }
        - ipBlock: { cidr: 192.168.0.0/16 }
        - ipBlock: { cidr: fc00::/7 }
      ports:
        - { port: 443, protocol: TCP }
        - { port: 6443, protocol: TCP }
    {{- end }}
{{- if (.Values.app).enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "apolo.app" . }}
  labels: {{- include "apolo.appLabels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "apolo.appPods" . | nindent 6 }}
  policyTypes: [Ingress, Egress]
  egress:
    - to:
        - podSelector:
            matchLabels: {{- include "apolo.pods" . | nindent 14 }}
      ports:
        - { port: 7420, protocol: TCP }
        {{- if include "apolo.websocketApi" . }}
        - { port: 3001, protocol: TCP }
        {{- end }}
    {{- include "apolo.egress" . | nindent 4 }}
    {{- if .Values.networkPolicy.voice }}
    {{- include "apolo.voice" . | nindent 4 }}
    {{- end }}
{{- end }}
{{- end }}
