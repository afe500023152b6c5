# The stores of ../kubernetes with TLS and a NetworkPolicy. Each pod has its certificate in a secret
# of its own name; docs/operating/kubernetes.md has the commands that make them.
#
#   kubectl apply --kustomize packaging/kubernetes-tls
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../kubernetes
  - network-policy.yaml
patches:
  - target: {kind: StatefulSet, name: pinion}
    patch: |
      - op: add
        path: /spec/template/spec/volumes
        value:
          - name: certs
            projected:
              defaultMode: 0440
              # Add an entry for each further store. A pod needs only its own secret.
              sources:
                - secret:
                    name: pinion-0
                    optional: true
                    items:
                      - {key: ca.crt, path: pinion-0/ca.crt}
                      - {key: tls.crt, path: pinion-0/tls.crt}
                      - {key: tls.key, path: pinion-0/tls.key}
                - secret:
                    name: pinion-1
                    optional: true
                    items:
                      - {key: ca.crt, path: pinion-1/ca.crt}
                      - {key: tls.crt, path: pinion-1/tls.crt}
                      - {key: tls.key, path: pinion-1/tls.key}
                - secret:
                    name: pinion-2
                    optional: true
                    items:
                      - {key: ca.crt, path: pinion-2/ca.crt}
                      - {key: tls.crt, path: pinion-2/tls.crt}
                      - {key: tls.key, path: pinion-2/tls.key}
      - op: add
        path: /spec/template/spec/initContainers/0/volumeMounts/-
        value: {name: certs, mountPath: /var/lib/pinion-certs, readOnly: true}
      - op: add
        path: /spec/template/spec/containers/0/volumeMounts/-
        value: {name: certs, mountPath: /var/lib/pinion-certs, readOnly: true}
      - op: add
        path: /spec/template/spec/initContainers/0/env/-
        value: {name: PINION_CERTS, value: /var/lib/pinion-certs/$(POD)}
      - op: add
        path: /spec/template/spec/containers/0/env/-
        value: {name: PINION_CERTS, value: /var/lib/pinion-certs/$(POD)}
      - op: add
        path: /spec/template/spec/containers/0/livenessProbe/httpGet/scheme
        value: HTTPS
      - op: add
        path: /spec/template/spec/containers/0/readinessProbe/httpGet/scheme
        value: HTTPS
