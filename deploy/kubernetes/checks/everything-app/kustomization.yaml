# All that concerns a bot in a Deployment of its own, except spares: what the other broken manifests break.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../overlays/app
components:
  - ../../components/database
  - ../../components/voice
  - ../../components/websocket-api
