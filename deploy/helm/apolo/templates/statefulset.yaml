{{- include "apolo.numbers" . -}}
{{- $hosted := .Values.hosted | default dict -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "apolo.bot" . }}
  labels: {{- include "apolo.labels" . | nindent 4 }}
  annotations:
    # By which the next upgrade knows whether `replicas` was changed.
    apolo/replicas: {{ .Values.replicas | quote }}
spec:
  serviceName: {{ include "apolo.bot" . }}-peers
  {{- with include "apolo.replicas" . }}
  replicas: {{ . }}
  {{- end }}
  selector:
    matchLabels: {{- include "apolo.pods" . | nindent 6 }}
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  minReadySeconds: 10
  revisionHistoryLimit: 5
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  template:
    metadata:
      # The pods' own and no more: any other would start every pod anew with each version of the chart.
      labels: {{- include "apolo.pods" . | nindent 8 }}
      annotations:
        kubectl.kubernetes.io/default-container: apolo
        # Settings are read at the start.
        checksum/config: {{ include (print $.Template.BasePath "/config.yaml") . | fromYaml | dig "data" dict | toJson | sha256sum }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ include "apolo.bot" . }}
      automountServiceAccountToken: {{ .Values.scaleInOrder }}
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ if $hosted.image }}90{{ else }}60{{ end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "apolo.pods" . | nindent 20 }}
      topologySpreadConstraints:
        {{- if .Values.oneNodePerMachine }}
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels: {{- include "apolo.pods" . | nindent 14 }}
        {{- end }}
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "apolo.pods" . | nindent 14 }}
      {{- if $hosted.image }}
      initContainers: {{- include "apolo.install" . | nindent 8 }}
      {{- else if .Values.bot.enabled }}
      initContainers:
        - name: bot
          image: {{ .Values.bot.image }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          restartPolicy: Always
          env:
            - { name: APOLO_BOT_URL, value: "ws://127.0.0.1:3001/bot/v1" }
            - name: APOLO_BOT_TOKEN
              valueFrom: { secretKeyRef: { name: {{ .Values.secrets.tokens | quote }}, key: bot-token } }
            - name: DISCORD_TOKEN
              valueFrom: { secretKeyRef: { name: {{ .Values.secrets.discord | quote }}, key: token } }
            {{- with .Values.bot.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          resources: {{- toYaml .Values.bot.resources | nindent 12 }}
          {{- include "apolo.container" . | nindent 10 }}
          volumeMounts:
            - { name: bot-tmp, mountPath: /tmp }
      {{- end }}
      containers:
        - name: apolo
          image: {{ $hosted.image | default (include "apolo.image" .) }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          {{- if $hosted.image }}
          command: [/usr/local/bin/apolo, join, --]
          args: {{- toYaml $hosted.command | nindent 12 }}
          {{- else }}
          command: {{- toYaml .Values.command | nindent 12 }}
          {{- end }}
          envFrom:
            - configMapRef: { name: {{ .Values.name }}-config }
            {{- with $hosted.envFrom }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          env:
            {{- if $hosted.image }}
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: APOLO_BOT_RELEASE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['controller-revision-hash']" } }
            - name: DISCORD_TOKEN
              valueFrom: { secretKeyRef: { name: {{ .Values.secrets.discord | quote }}, key: token } }
            - { name: PYTHONUNBUFFERED, value: "1" }
            {{- else }}
            - name: SHARD_ID
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_ORDINAL
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            {{- end }}
            - { name: APOLO_DATA_DIR, value: /var/lib/apolo }
            - { name: APOLO_CA_DIR, value: /etc/apolo/ca }
            {{- if not $hosted.image }}
            - { name: DISCORD_TOKEN_FILE, value: /etc/apolo/secrets/discord-token }
            {{- end }}
            - { name: APOLO_API_TOKEN_FILE, value: /etc/apolo/secrets/api-token }
            - { name: APOLO_BOT_TOKEN_FILE, value: /etc/apolo/secrets/bot-token }
            {{- with $hosted.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - { name: http, containerPort: {{ include "apolo.httpPort" . }}, protocol: TCP }
            - { name: quic, containerPort: 7400, protocol: UDP }
            - { name: gateway, containerPort: 7420, protocol: TCP }
            {{- if include "apolo.websocketApi" . }}
            - { name: websocket-api, containerPort: 3001, protocol: TCP }
            {{- end }}
            {{- if $hosted.webPort }}
            - { name: web, containerPort: 7480, protocol: TCP }
            {{- end }}
          startupProbe:
            httpGet: { path: /startup, port: http }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 300
          readinessProbe:
            {{- if .Values.bot.enabled }}
            httpGet: { path: /ready, port: http }
            {{- else if $hosted.image }}
            httpGet: { path: "/ready?for=update", port: http }
            {{- else }}
            httpGet: { path: "/ready?for=gateway", port: http }
            {{- end }}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          livenessProbe:
            httpGet: { path: /health, port: http }
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 6
            terminationGracePeriodSeconds: 30
          resources: {{- and $hosted.image $hosted.resources | default .Values.resources | toYaml | nindent 12 }}
          {{- $context := (include "apolo.container" . | fromYaml).securityContext }}
          securityContext: {{- mergeOverwrite $context ($hosted.securityContext | default dict) | toYaml | nindent 12 }}
          volumeMounts:
            {{- if $hosted.image }}
            {{- include "apolo.binary" . | nindent 12 }}
            - { name: bot-tmp, mountPath: /tmp }
            {{- end }}
            - { name: data, mountPath: /var/lib/apolo }
            - { name: ca, mountPath: /etc/apolo/ca, readOnly: true }
            - { name: secrets, mountPath: /etc/apolo/secrets, readOnly: true }
      volumes:
        {{- if $hosted.image }}
        - { name: binary, emptyDir: {} }
        - { name: bot-tmp, emptyDir: {} }
        {{- end }}
        - name: ca
          secret: { secretName: {{ .Values.secrets.authority | quote }}, defaultMode: 0440 }
        - name: secrets
          projected:
            defaultMode: 0440
            sources:
              - secret:
                  name: {{ .Values.secrets.discord | quote }}
                  items: [{ key: token, path: discord-token }]
              - secret:
                  name: {{ .Values.secrets.tokens | quote }}
                  items: [{ key: api-token, path: api-token }, { key: bot-token, path: bot-token }]
        {{- if .Values.bot.enabled }}
        - { name: bot-tmp, emptyDir: {} }
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [{{ .Values.storage.accessMode }}]
        {{- with .Values.storage.className }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests: { storage: {{ .Values.storage.size | quote }} }
