# Three nodes that run your unchanged Node.js or Python bot.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../base
components:
  - ../../components/hosted
images:
  - name: your-bot
    newName: your-bot
    newTag: 1.0.0
