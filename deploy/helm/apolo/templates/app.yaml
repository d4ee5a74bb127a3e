{{- include "apolo.numbers" . -}}
{{- if (.Values.app).enabled }}
{{- $gateway := printf "%s-gateway" (include "apolo.bot" .) }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "apolo.app" . }}
  labels: {{- include "apolo.appLabels" . | nindent 4 }}
spec:
  replicas: {{ include "apolo.appReplicas" . }}
  selector:
    matchLabels: {{- include "apolo.appPods" . | nindent 6 }}
  {{- if include "apolo.startsFirst" . }}
  strategy:
    type: RollingUpdate
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  minReadySeconds: {{ if .Values.app.readinessProbe }}0{{ else }}10{{ end }}
  {{- else }}
  strategy: { type: Recreate }
  {{- end }}
  revisionHistoryLimit: 5
  template:
    metadata:
      labels:
        {{- include "apolo.appPods" . | nindent 8 }}
        apolo-gateway-client: "true"
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      shareProcessNamespace: true
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      tolerations:
        - { key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 15 }
        - { key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 15 }
        {{- with .Values.tolerations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- if include "apolo.spares" . }}
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "apolo.appPods" . | nindent 14 }}
      {{- end }}
      {{- if .Values.app.command }}
      initContainers: {{- include "apolo.install" . | nindent 8 }}
      {{- end }}
      containers:
        - name: bot
          image: {{ .Values.app.image }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          {{- with .Values.app.command }}
          command: [/usr/local/bin/apolo, exec, --]
          args: {{- toYaml . | nindent 12 }}
          {{- end }}
          env:
            {{- if .Values.app.command }}
            {{- $nodes := list }}
            {{- range until (include "apolo.first" . | int | max 1 | int) }}
            {{- $nodes = append $nodes (printf "%s-%d.%s-peers" (include "apolo.bot" $) . (include "apolo.bot" $)) }}
            {{- end }}
            - { name: APOLO_GATEWAY_URL, value: {{ join "," $nodes | quote }} }
            - { name: APOLO_ALIVE_DIR, value: /tmp/apolo-alive }
            - { name: DISCORD_API_URL, value: "https://discord.com/api" }
            - { name: DISCORD_GATEWAY_URL, value: "wss://gateway.discord.gg" }
            {{- else }}
            - { name: DISCORD_API_URL, value: "http://{{ $gateway }}:7420/api" }
            - { name: DISCORD_GATEWAY_URL, value: "ws://{{ $gateway }}:7420" }
            {{- end }}
            - name: DISCORD_TOKEN
              valueFrom: { secretKeyRef: { name: {{ .Values.secrets.discord | quote }}, key: token } }
            {{- if include "apolo.websocketApi" . }}
            - { name: APOLO_BOT_URL, value: "ws://{{ $gateway }}:3001/bot/v1" }
            - name: APOLO_BOT_TOKEN
              valueFrom: { secretKeyRef: { name: {{ .Values.secrets.tokens | quote }}, key: bot-token } }
            {{- end }}
            {{- with .Values.app.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with .Values.app.readinessProbe }}
          readinessProbe: {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- if .Values.app.livenessProbe }}
          livenessProbe: {{- toYaml .Values.app.livenessProbe | nindent 12 }}
          {{- else if .Values.app.command }}
          livenessProbe:
            exec: { command: [/usr/local/bin/apolo, health, --bot] }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 4
            terminationGracePeriodSeconds: 10
          {{- end }}
          resources: {{- .Values.app.resources | default .Values.bot.resources | toYaml | nindent 12 }}
          {{- include "apolo.container" . | nindent 10 }}
          volumeMounts:
            {{- if .Values.app.command }}
            {{- include "apolo.binary" . | nindent 12 }}
            {{- end }}
            - { name: bot-tmp, mountPath: /tmp }
      volumes:
        {{- if .Values.app.command }}
        - { name: binary, emptyDir: {} }
        {{- end }}
        - { name: bot-tmp, emptyDir: {} }
{{- end }}
