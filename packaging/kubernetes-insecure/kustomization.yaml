# The stores of ../kubernetes without TLS: whoever reaches a pod can read and write all the data.
# It takes over a running cluster that has no certificates; see docs/operating/kubernetes.md.
#
#   kubectl apply --kustomize packaging/kubernetes-insecure
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../kubernetes
patches:
  # The policy would cut off the clients of a running cluster. Remove this patch as soon as they
  # have the label `pinion-client: "true"`.
  - patch: |
      apiVersion: networking.k8s.io/v1
      kind: NetworkPolicy
      metadata: {name: pinion}
      $patch: delete
  # The variable is in the template, and not in the ConfigMap. So a pod keeps it until it is replaced
  # by one with certificates.
  - patch: |
      apiVersion: apps/v1
      kind: StatefulSet
      metadata: {name: pinion}
      spec:
        template:
          spec:
            initContainers:
              - name: find-cluster
                env:
                  - {name: PINION_CERTS, $patch: delete}
                  - {name: PINION_INSECURE, value: "true"}
                volumeMounts:
                  - {mountPath: /var/lib/pinion-certs, $patch: delete}
            containers:
              - name: store
                env:
                  - {name: PINION_CERTS, $patch: delete}
                  - {name: PINION_INSECURE, value: "true"}
                volumeMounts:
                  - {mountPath: /var/lib/pinion-certs, $patch: delete}
                livenessProbe:
                  httpGet: {scheme: HTTP}
                readinessProbe:
                  httpGet: {scheme: HTTP}
            volumes:
              - {name: certs, $patch: delete}
