apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: apolo-bot
spec:
  template:
    spec:
      # A node that stops first moves the bot to another pod. Raise this together with APOLO_STOP_TIMEOUT.
      terminationGracePeriodSeconds: 90
      initContainers:
        # The binary is static, so it runs in any image.
        - name: install-apolo
          image: apolo-bot:0.7.0
          imagePullPolicy: IfNotPresent
          command: [apolo, install, /opt/apolo/apolo]
          resources:
            requests: { cpu: 100m, memory: 64Mi }
            limits: { memory: 256Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: binary, mountPath: /opt/apolo }
      containers:
        - name: apolo
          image: your-bot
          command: [/usr/local/bin/apolo, join, --]
          args: [npm, start]
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            # It changes with the image, the command and the variables. The first pod with a new one tries the bot.
            - name: APOLO_BOT_RELEASE
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['controller-revision-hash']" } }
            # The bot inherits these variables. It needs the token itself, and could take SHARD_ID for its shard.
            - name: DISCORD_TOKEN
              valueFrom: { secretKeyRef: { name: discord-secret, key: token } }
            - { name: PYTHONUNBUFFERED, value: "1" }
            - { name: DISCORD_TOKEN_FILE, $patch: delete }
            - { name: SHARD_ID, $patch: delete }
            - { name: POD_ORDINAL, $patch: delete }
          # Fails until a new release of the bot has worked, which stops the rollout of a broken one.
          readinessProbe:
            httpGet: { path: "/ready?for=update" }
          # For the node and the bot together.
          resources:
            requests: { memory: 1Gi }
            limits: { memory: 2Gi }
          volumeMounts:
            # On the PATH, for `kubectl exec POD -- apolo logs`.
            - { name: binary, mountPath: /usr/local/bin/apolo, subPath: apolo, readOnly: true }
            - { name: bot-tmp, mountPath: /tmp }
      volumes:
        - { name: binary, emptyDir: {} }
        - { name: bot-tmp, emptyDir: {} }
