# production with your discord.js, discord.py or other bot as a Deployment of its own.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../production
components:
  - ../../components/app
images:
  - name: your-bot
    newName: your-bot
    newTag: 1.0.0
