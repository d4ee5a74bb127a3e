# A bot with a spare, in a namespace that the overlay names.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: bots
resources:
  - ../../overlays/app
components:
  - ../../components/spares
