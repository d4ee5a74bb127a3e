apiVersion: v1
kind: ConfigMap
metadata:
  name: apolo-config
data:
  APOLO_DEPLOY: start-first
