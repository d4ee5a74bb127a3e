{{- include "apolo.numbers" . -}}
{{- if .Values.autoscaling.enabled }}
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ include "apolo.bot" . }}
  labels: {{- include "apolo.labels" . | nindent 4 }}
spec:
  scaleTargetRef: { apiVersion: apps/v1, kind: StatefulSet, name: {{ include "apolo.bot" . }} }
  minReplicas: {{ .Values.autoscaling.minReplicas }}
  maxReplicas: {{ .Values.autoscaling.maxReplicas }}
  metrics:
    - type: Pods
      pods:
        metric: { name: apolo_shards_per_node }
        target: { type: AverageValue, averageValue: {{ .Values.autoscaling.shardsPerNode | quote }} }
  behavior:
    scaleUp:
      stabilizationWindowSeconds: 300
      policies: [{ type: Pods, value: 1, periodSeconds: 300 }]
    scaleDown:
      stabilizationWindowSeconds: 3600
      policies: [{ type: Pods, value: 1, periodSeconds: 1800 }]
{{- end }}
