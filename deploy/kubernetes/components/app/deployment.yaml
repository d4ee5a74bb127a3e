apiVersion: apps/v1
kind: Deployment
metadata:
  name: apolo-app
  labels: { app: apolo-app }
spec:
  # One process gets the events of all nodes. A second one would take them away from the first: see components/spares.
  # There is no disruption budget, because with one replica it would block the drain of a machine.
  replicas: 1
  selector:
    matchLabels: { app: apolo-app }
  # The old process ends before the new one starts, and events wait in between. components/start-first avoids that gap.
  strategy: { type: Recreate }
  revisionHistoryLimit: 5
  template:
    metadata:
      # The second label admits the pod to port 7420 of the nodes.
      labels: { app: apolo-app, apolo-gateway-client: "true" }
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # The bot is then not process 1, so SIGTERM ends it even if it has no handler.
      shareProcessNamespace: true
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      # By default, Kubernetes replaces the pod of a lost machine only after five minutes.
      tolerations:
        - { key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 15 }
        - { key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 15 }
      containers:
        - name: bot
          image: your-bot
          imagePullPolicy: IfNotPresent
          env:
            # Your bot must pass these addresses on to its library.
            - { name: DISCORD_API_URL, value: "http://apolo-bot-gateway:7420/api" }
            - { name: DISCORD_GATEWAY_URL, value: "ws://apolo-bot-gateway:7420" }
            - name: DISCORD_TOKEN
              valueFrom: { secretKeyRef: { name: discord-secret, key: token } }
          # This process caches all guilds of the bot. Give it as much memory as it needs without apolo.
          resources:
            requests: { cpu: 250m, memory: 256Mi }
            limits: { memory: 512Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: bot-tmp, mountPath: /tmp }
      volumes:
        - { name: bot-tmp, emptyDir: {} }
