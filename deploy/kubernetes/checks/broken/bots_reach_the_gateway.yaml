apiVersion: apps/v1
kind: Deployment
metadata:
  name: apolo-app
spec:
  template:
    metadata:
      labels: { apolo-gateway-client: null }
