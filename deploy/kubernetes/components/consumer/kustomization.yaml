# A sidecar beside each node, for a bot that uses the WebSocket API (docs/websocket-api.md). Name your image in the
# overlay's `images`, as `your-bot`. For a discord.js or discord.py client, use components/app instead.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - path: bot.yaml
  # For the bot's temporary files. It is appended, so that an overlay's patches find the other volumes at their indexes.
  - target: { kind: StatefulSet, name: apolo-bot }
    patch: |
      - op: add
        path: /spec/template/spec/volumes/-
        value: { name: bot-tmp, emptyDir: {} }
