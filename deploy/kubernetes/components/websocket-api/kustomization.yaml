# For components/app: lets the bot reach the nodes' WebSocket API, which apolo-client needs for key-value data, jobs and
# messages. The port asks for a token, and is not encrypted.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target: { kind: ConfigMap, name: apolo-config }
    patch: |
      - { op: add, path: /data/APOLO_BOT_ADDR, value: "[::]:3001" }
  - target: { kind: StatefulSet, name: apolo-bot }
    patch: |
      - op: add
        path: /spec/template/spec/containers/0/ports/-
        value: { name: websocket-api, containerPort: 3001, protocol: TCP }
  - target: { kind: Service, name: apolo-bot-gateway }
    patch: |
      - op: add
        path: /spec/ports/-
        value: { name: websocket-api, port: 3001, targetPort: websocket-api, protocol: TCP }
  - target: { kind: NetworkPolicy, name: apolo-bot }
    patch: |
      - op: add
        path: /spec/ingress/-
        value:
          from: [{ podSelector: { matchLabels: { apolo-gateway-client: "true" } } }]
          ports: [{ port: 3001, protocol: TCP }]
  - target: { kind: NetworkPolicy, name: apolo-app }
    patch: |
      - op: add
        path: /spec/egress/-
        value:
          to: [{ podSelector: { matchLabels: { app: apolo-bot } } }]
          ports: [{ port: 3001, protocol: TCP }]
  - target: { kind: Deployment, name: apolo-app }
    patch: |
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: { name: APOLO_BOT_URL, value: "ws://apolo-bot-gateway:3001/bot/v1" }
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value:
          name: APOLO_BOT_TOKEN
          valueFrom: { secretKeyRef: { name: apolo-tokens, key: bot-token } }
