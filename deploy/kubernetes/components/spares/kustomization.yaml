# For components/app: a new process of the bot waits until the running one ends, instead of taking over. A second
# replica stands by. Do not add components/start-first: its update would wait for a READY that a spare does not get.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - patch: |
      apiVersion: v1
      kind: ConfigMap
      metadata:
        name: apolo-config
      data:
        APOLO_SPARES: "on"
  - patch: |
      apiVersion: apps/v1
      kind: Deployment
      metadata:
        name: apolo-app
      spec:
        replicas: 2
        template:
          spec:
            # A spare on the same machine would be lost together with the running process.
            topologySpreadConstraints:
              - topologyKey: kubernetes.io/hostname
                maxSkew: 1
                whenUnsatisfiable: ScheduleAnyway
                labelSelector:
                  matchLabels: { app: apolo-app }
