apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: apolo-bot
spec:
  template:
    spec:
      initContainers:
        - { name: bot, $patch: delete }
      containers:
        - name: bot
          image: your-bot:1.0.0
          resources: { requests: { cpu: 250m, memory: 256Mi }, limits: { memory: 512Mi } }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: bot-tmp, mountPath: /tmp }
