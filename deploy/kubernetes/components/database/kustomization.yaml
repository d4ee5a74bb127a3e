# Lets your bot reach a database. Copy network.yaml and write yours into it.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - network.yaml
