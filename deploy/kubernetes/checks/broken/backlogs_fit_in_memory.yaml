apiVersion: v1
kind: ConfigMap
metadata:
  name: apolo-config
data:
  APOLO_BACKLOG_SIZE: 128MiB
