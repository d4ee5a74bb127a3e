# Your bot as a Deployment of its own: a discord.js, discord.py or other client that connects to the Service
# apolo-bot-gateway instead of Discord. Name your image in the overlay's `images`, as `your-bot`.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - deployment.yaml
  - network.yaml
