apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: apolo-bot
spec:
  template:
    spec:
      initContainers:
        - name: bot
          volumeMounts:
            - { mountPath: /tmp, $patch: delete }
