# Your unchanged Node.js or Python bot in the nodes' pods. The cluster runs it in one of them. Name your image in the
# overlay's `images`, as `your-bot`, and its command in the container's `args`.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - path: statefulset.yaml
  # Many bots listen on port 3000, so the node leaves it free. The Service apolo-bot-service keeps that number.
  - target: { kind: ConfigMap, name: apolo-config }
    patch: |
      - { op: add, path: /data/APOLO_HTTP_ADDR, value: "[::]:7430" }
  # A pod keeps no files, so the bot may run in any.
  - target: { kind: ConfigMap, name: apolo-config }
    patch: |
      - { op: add, path: /data/APOLO_BOT_MOVES, value: always }
  - target: { kind: StatefulSet, name: apolo-bot }
    patch: |
      - { op: replace, path: /spec/template/spec/containers/0/ports/0/containerPort, value: 7430 }
  - target: { kind: NetworkPolicy, name: apolo-bot }
    patch: |
      - { op: replace, path: /spec/ingress/1/ports/0/port, value: 7430 }
