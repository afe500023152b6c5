# Who may connect to the stores. The probes come from the pod's own node, which is always admitted.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: pinion
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: pinion}
  policyTypes: [Ingress]
  ingress:
    # The stores and clients of this namespace, on the ports of up to 256 cores.
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: pinion}
        - podSelector:
            matchLabels: {pinion-client: "true"}
      ports:
        - {port: 20160, endPort: 20415}
    # Prometheus, on the status port.
    - from:
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: monitoring}
      ports:
        - {port: 20159}
