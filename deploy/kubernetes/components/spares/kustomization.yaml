# For components/app: a new process of the bot waits until the running one ends, instead of taking over. A second
# replica stands by.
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
  # A rolling update would wait for a READY that the new process gets only when the old one has ended.
  - patch: |
      apiVersion: apps/v1
      kind: Deployment
      metadata:
        name: apolo-app
      spec:
        replicas: 2
        strategy: { type: Recreate, rollingUpdate: null }
        template:
          spec:
            # A spare on the same machine would be lost together with the running process.
            topologySpreadConstraints:
              - topologyKey: kubernetes.io/hostname
                maxSkew: 1
                whenUnsatisfiable: ScheduleAnyway
                labelSelector:
                  matchLabels: { app: apolo-app }
