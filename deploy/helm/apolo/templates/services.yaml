apiVersion: v1
kind: Service
metadata:
  name: {{ include "apolo.bot" . }}-peers
  labels: {{- include "apolo.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "apolo.pods" . | nindent 4 }}
  ports:
    - { name: quic, port: 7400, targetPort: quic, protocol: UDP }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "apolo.bot" . }}-service
  labels: {{- include "apolo.labels" . | nindent 4 }}
spec:
  type: ClusterIP
  selector: {{- include "apolo.pods" . | nindent 4 }}
  ports:
    - { name: http, port: 3000, targetPort: http, protocol: TCP }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "apolo.bot" . }}-gateway
  labels: {{- include "apolo.labels" . | nindent 4 }}
spec:
  type: ClusterIP
  selector: {{- include "apolo.pods" . | nindent 4 }}
  ports:
    - { name: gateway, port: 7420, targetPort: gateway, protocol: TCP }
    {{- if include "apolo.websocketApi" . }}
    - { name: websocket-api, port: 3001, targetPort: websocket-api, protocol: TCP }
    {{- end }}
