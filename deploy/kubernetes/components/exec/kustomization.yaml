# For components/app: runs an unchanged Node.js or Python bot under `apolo exec`, which leaves a silent node. Name its
# command in the container's `args`.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - path: deployment.yaml
