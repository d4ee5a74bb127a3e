apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: apolo-bot
spec:
  template:
    spec:
      # A sidecar in Kubernetes' sense: it ends after the node, whose drain waits until it has acknowledged what it was
      # sent. As an ordinary container it would get SIGTERM with the node, and its events would be handled twice. On
      # SIGTERM it has to end once its connection has ended, or the pod takes its whole grace period to stop. It starts
      # before the node, and has to connect again until the node answers.
      initContainers:
        - name: bot
          image: your-bot
          imagePullPolicy: IfNotPresent
          restartPolicy: Always
          env:
            - { name: APOLO_BOT_URL, value: "ws://127.0.0.1:3001/bot/v1" }
            - name: APOLO_BOT_TOKEN
              valueFrom: { secretKeyRef: { name: apolo-tokens, key: bot-token } }
            # For Discord's REST API: the gateway is the node's.
            - name: DISCORD_TOKEN
              valueFrom: { secretKeyRef: { name: discord-secret, key: token } }
          # No probe: a bot that hangs shows in /ready's notes and apolo_consumer_oldest_unacknowledged_seconds.
          resources:
            requests: { cpu: 250m, memory: 256Mi }
            limits: { memory: 512Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: bot-tmp, mountPath: /tmp }
      containers:
        - name: apolo
          # A sidecar needs no Service to reach its node. So the node can be unready without its bot, and a rolling update
          # stops at the first pod whose new bot does not connect.
          readinessProbe:
            httpGet: { path: /ready, port: http }
