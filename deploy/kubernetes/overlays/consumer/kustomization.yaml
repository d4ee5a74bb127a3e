# production with a sidecar beside each node, for a bot that uses the WebSocket API.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../production
components:
  - ../../components/consumer
images:
  - name: your-bot
    newName: your-bot
    newTag: 1.0.0
