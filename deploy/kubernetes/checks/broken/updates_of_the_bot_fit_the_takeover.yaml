apiVersion: v1
kind: ConfigMap
metadata:
  name: apolo-config
data:
  APOLO_SPARES: "on"
