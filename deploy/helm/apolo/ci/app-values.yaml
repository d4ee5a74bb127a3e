# All that can be switched on for a bot in a Deployment of its own, for the checks.
name: other
settings: { APOLO_SPARES: on }
app:
  enabled: true
  image: registry.example.org/your-bot:1.0.0
  env: [{ name: LANGUAGE, value: en }]
  replicas: 2
  websocketApi: true
tolerations: [{ key: bots, operator: Exists }]
networkPolicy:
  voice: true
  gatewayClients:
    - namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: bots } }
      podSelector: { matchLabels: { app: music } }
  egress: [{ to: [{ podSelector: { matchLabels: { app: postgres } } }], ports: [{ port: 5432, protocol: TCP }] }]
