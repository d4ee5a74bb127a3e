# All at once, with sidecars: what most broken manifests break.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../base
components:
  - ../../components/consumer
  - ../../components/autoscaling
  - ../../components/backup
  - ../../components/dashboard
  - ../../components/database
  - ../../components/scale-in-order
  - ../../components/voice
images:
  - name: your-bot
    newTag: 1.0.0
