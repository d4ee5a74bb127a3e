# Lets your bot join voice channels. Audio goes directly between the bot and Discord's voice servers.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - network.yaml
