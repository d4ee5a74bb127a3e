# With these defaults, the chart creates the objects of deploy/kubernetes/base, whose comments explain them.
# Put Discord ids in quotes. The chart refuses a number that Helm has rounded.

# All objects' names begin with this: apolo-bot, apolo-bot-gateway, apolo-config, apolo-app and so on.
name: apolo

image:
  repository: apolo-bot
  # By default, the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# The container's command. If your bot is compiled in, name your own program.
command: [apolo, join]

# The number of nodes, and the number of nodes that form the cluster. Use the same number, at most 5, for the first
# install. Later, change only `replicas`. An upgrade that does not change it keeps the number that is running, for
# example after `kubectl scale`.
replicas: 3
expect: 3

# stop-first: in an update, the bot's old process ends before the new one starts. start-first avoids that gap, for a bot
# whose two processes may run side by side for some seconds. It applies to `hosted` and to `app`.
deployOrder: stop-first
# Whether the events that the bot may have read come again after a crash. A handler may then run twice.
repeats: false
# How long slash commands and buttons wait while the bot is away, such as 2min. See docs/held-commands.md for the limits.
holdCommands: ""

# More settings of `apolo join --help`, by the names of their environment variables. null removes one.
settings:
  USERS_PER_SHARD: "100000"
  HEALTH_CHECK_INTERVAL: "30000"
  SHARD_TIMEOUT: "180000"
  SHARDS_PER_POD: "64"
  APOLO_HTTP_ADDR: "[::]:3000"
  APOLO_QUIC_ADDR: "[::]:7400"
  # This one cannot be removed; `none` closes the port.
  APOLO_GATEWAY_ADDR: "[::]:7420"
  APOLO_VOTERS: "3"
  APOLO_PROFILE: lan
  APOLO_LOG_FORMAT: json
  APOLO_WAIT_FOR: bot

# Existing Secrets. deploy/kubernetes/README.md says how to create them.
secrets:
  # key `token`
  discord: discord-secret
  # keys `ca.crt` and `ca.key`, from `apolo ca create`
  authority: apolo-ca
  # keys `api-token` and `bot-token`
  tokens: apolo-tokens
  # Creates the three Secrets from the values below. Helm then stores these in its release, so it is safer to create
  # the Secrets yourself.
  create: false
  discordToken: ""
  caCrt: ""
  caKey: ""
  apiToken: ""
  botToken: ""

# Your unchanged Node.js or Python bot. Its image becomes that of the nodes' pods, and the cluster runs it in one of them.
# A pod keeps no files, so the bot moves between them (APOLO_BOT_MOVES=always).
hosted:
  # Include the tag. The image needs no apolo.
  image: ""
  # Such as [node, bot.js]. It replaces the image's ENTRYPOINT and CMD.
  command: []
  # The bot's token, for --set-file. With it, the chart creates the token's Secret, and the other two if they are
  # missing. Leave it empty under `helm template` and Argo CD, which can't see what exists and would replace the CA.
  token: ""
  env: []
  envFrom: []
  # The port of the bot's web server, if any. Port 80 of the Service apolo-bot-web then leads to it.
  webPort: 0
  # Changes to the container's security context, such as { runAsUser: 1000, readOnlyRootFilesystem: false }.
  securityContext: {}
  # For a node and the bot together, in place of `resources`.
  resources:
    requests: { cpu: 500m, memory: 1Gi }
    limits: { memory: 2Gi }

# Your discord.js, discord.py or other bot, as a Deployment of its own. It finds the nodes' addresses in DISCORD_API_URL
# and DISCORD_GATEWAY_URL, and its token in DISCORD_TOKEN. It shares `image.pullPolicy`, `image.pullSecrets`,
# `nodeSelector`, `tolerations` and `priorityClassName` with the nodes.
app:
  enabled: false
  # Include the tag.
  image: ""
  # For Node.js and Python, such as [node, bot.js]. The bot then runs unchanged under `apolo exec`, which leaves a silent
  # node, and has a liveness probe that notices a hang.
  command: []
  # A liveness probe of your own.
  livenessProbe: {}
  env: []
  # More than one needs `settings.APOLO_SPARES: "on"`. The others then stand by.
  replicas: 1
  # If the bot can report that it has got READY, a start-first update stops the old process only then. It needs one replica.
  readinessProbe: {}
  # Lets the bot reach the WebSocket API, which apolo-client needs for key-value data, jobs and messages.
  websocketApi: false
  # This process caches all guilds of the bot. Give it as much memory as it needs without apolo.
  resources:
    requests: { cpu: 250m, memory: 256Mi }
    limits: { memory: 512Mi }

# A sidecar beside each node, for a bot that uses the WebSocket API (docs/websocket-api.md).
bot:
  enabled: false
  # Include the tag.
  image: ""
  env: []
  resources:
    requests: { cpu: 250m, memory: 256Mi }
    limits: { memory: 512Mi }

# For each node. Events that wait for the bot take up to 384 MiB: eight times APOLO_BACKLOG_SIZE, and 128 MiB of queues.
resources:
  requests: { cpu: 500m, memory: 512Mi }
  limits: { memory: 1Gi }

storage:
  # Enough for 100,000 guilds. Add 5 GiB for each million more. To change it later, follow "Resize the volumes" in
  # deploy/kubernetes/README.md.
  size: 4Gi
  # By default, the cluster's default storage class.
  className: ""
  # ReadWriteOncePod is safer, if your storage supports it.
  accessMode: ReadWriteOnce

# Whether a node waits for a machine of its own instead of sharing one.
oneNodePerMachine: false
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}

networkPolicy:
  enabled: true
  # Pods that may connect to port 3000, as NetworkPolicy peers.
  readers:
    - namespaceSelector:
        matchLabels: { kubernetes.io/metadata.name: monitoring }
    - podSelector:
        matchLabels: { apolo-client: "true" }
  # Port 7420 admits the pods of this namespace that have the label `apolo-gateway-client: "true"`, as those of `app`
  # do. These are more pods that may connect, as NetworkPolicy peers.
  gatewayClients: []
  # Pods that may connect to the Service of `hosted.webPort`, besides those with the label `apolo-web-client: "true"`
  # and those of `ingress.controllerNamespace`, as NetworkPolicy peers.
  webClients: []
  # Lets your bot join voice channels: opens UDP and TCP from port 1024 on, outside of private networks.
  voice: false
  # More destinations for the nodes and your bot, as egress rules. By default, they reach only the nodes, DNS, and TCP
  # port 443 outside of private networks. For a database in this namespace, write:
  #   - to: [{ podSelector: { matchLabels: { app: postgres } } }]
  #     ports: [{ port: 5432, protocol: TCP }]
  egress: []

# The dashboard. Reading needs no token, so use the annotations to add your ingress controller's login.
ingress:
  enabled: false
  className: nginx
  controllerNamespace: ingress-nginx
  host: apolo.example.org
  tlsSecret: apolo-dashboard-tls
  annotations: {}

# Needs prometheus-adapter with deploy/kubernetes/components/autoscaling/adapter-rules.yaml.
autoscaling:
  enabled: false
  minReplicas: 3
  maxReplicas: 9
  shardsPerNode: 64

# Lets a node read its own StatefulSet, so that it leaves the cluster when its pod is scaled away. Use it with an
# autoscaler.
scaleInOrder: false

# Objects for the Prometheus operator.
monitoring:
  podMonitor: false
  prometheusRule: false
  # The labels by which your Prometheus selects them.
  labels: {}
