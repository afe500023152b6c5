# Three stores with TLS. docs/operating/kubernetes.md explains this file, and says what was tested.
# Each pod needs its certificate in a secret of its own name; that page has the commands. Then:
#
#   kubectl apply --filename pinion.yaml
#   kubectl exec pinion-0 --container find-cluster -- touch /var/lib/pinion/found
#
# The second command founds the cluster, once. No pod does that by itself: a store that has lost its
# volume would found a second one.
#
# Do not apply this file to a cluster that runs without TLS. That page has an overlay for it.
#
# A change of this file restarts no pod. Run roll-out.sh afterwards.

# Gives each store its name. The stores must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: pinion-stores
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: pinion}
  ports:
    - {name: rpc, port: 20160}
    - {name: status, port: 20159}
---
# For clients. It leads to the pods that are ready.
apiVersion: v1
kind: Service
metadata:
  name: pinion
spec:
  selector: {app.kubernetes.io/name: pinion}
  ports:
    - {name: rpc, port: 20160}
---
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
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: pinion
spec:
  # The stores' probe relies on both values: with two pods that are not ready, none may be evicted.
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: IfHealthyBudget
  selector:
    matchLabels: {app.kubernetes.io/name: pinion}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: pinion
data:
  PINION_DATA_DIR: /var/lib/pinion/store
  PINION_LISTEN: 0.0.0.0:20160
  # Below the ports of the cores, however many they are.
  PINION_STATUS: 0.0.0.0:20159
  # This list is right for more stores too.
  PINION_JOIN: pinion-0.pinion-stores:20160,pinion-1.pinion-stores:20160,pinion-2.pinion-stores:20160
  # Three quarters of the container's limit.
  PINION_MEMORY: 3G
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: pinion
spec:
  replicas: 3
  serviceName: pinion-stores
  # After a stop of all stores, the first cannot catch up before a second one runs.
  podManagementPolicy: Parallel
  # A rolling update ignores the budget, and deletes a pod even while one with a lower number is down.
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels: {app.kubernetes.io/name: pinion}
  template:
    metadata:
      labels: {app.kubernetes.io/name: pinion}
    spec:
      automountServiceAccountToken: false
      # The variables of these services would begin with PINION_, as the settings do.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: pinion}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: pinion}
      initContainers:
        # Ends when the volume has a store, or when there is a cluster to join. The request to found
        # one is a file on the volume, so it is lost with the volume.
        - name: find-cluster
          image: &image pinion:latest
          imagePullPolicy: IfNotPresent
          command:
            - sh
            - -euc
            - |
              trap 'exit 1' TERM
              cd /var/lib/pinion
              until [ -e "$PINION_DATA_DIR/PINION" ] ||
                pinion cluster --connect "$PINION_JOIN" --timeout 3s stores
              do
                if [ -e found ] && [ "${POD##*-}" = 0 ]; then
                  rm -rf founding
                  pinion init --data-dir founding
                  mv -T founding "$PINION_DATA_DIR"
                  sync .
                else
                  echo "waiting for a cluster; only if there never was one, touch $PWD/found in the first pod"
                  sleep 1
                fi
              done
              rm -f found
          envFrom: &settings
            - configMapRef: {name: pinion}
          env:
            - &pod
              name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - &certs {name: PINION_CERTS, value: /var/lib/pinion-certs/$(POD)}
          # The store has a core for each whole processor of the limit, and at least one.
          resources: &resources
            limits: {cpu: "2", memory: 4Gi}
          securityContext: &restricted
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts: &mounts
            - {name: data, mountPath: /var/lib/pinion}
            - {name: certs, mountPath: /var/lib/pinion-certs, readOnly: true}
      containers:
        - name: store
          image: *image
          imagePullPolicy: IfNotPresent
          command:
            - sh
            - -ec
            - exec pinion server --advertise "$POD.pinion-stores.$NAMESPACE.svc" ${ZONE:+--labels "zone=$ZONE"}
          envFrom: *settings
          env:
            - *pod
            - *certs
            - name: NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            # Empty unless Kubernetes copies the node's zone to the pod.
            - name: ZONE
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}
          ports:
            - {name: rpc, containerPort: 20160}
            - {name: status, containerPort: 20159}
          # This also succeeds during a recovery, and while the store waits to join.
          livenessProbe:
            httpGet: {path: /healthz, port: status, scheme: HTTPS}
            timeoutSeconds: 5
            failureThreshold: 6
          # This decides which pods get traffic, and which the budget lets go.
          readinessProbe:
            httpGet: {path: "/readyz?caught-up=budget", port: status, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 2
          resources: *resources
          securityContext: *restricted
          volumeMounts: *mounts
      volumes:
        - name: certs
          projected:
            defaultMode: 0440
            # Add an entry for each further store. A pod needs only its own secret, and its store
            # does not start without it. A secret has allow-plain only during a change to TLS.
            sources:
              - secret:
                  name: pinion-0
                  optional: true
                  items:
                    - {key: ca.crt, path: pinion-0/ca.crt}
                    - {key: tls.crt, path: pinion-0/tls.crt}
                    - {key: tls.key, path: pinion-0/tls.key}
                    - {key: allow-plain, path: pinion-0/allow-plain}
              - secret:
                  name: pinion-1
                  optional: true
                  items:
                    - {key: ca.crt, path: pinion-1/ca.crt}
                    - {key: tls.crt, path: pinion-1/tls.crt}
                    - {key: tls.key, path: pinion-1/tls.key}
                    - {key: allow-plain, path: pinion-1/allow-plain}
              - secret:
                  name: pinion-2
                  optional: true
                  items:
                    - {key: ca.crt, path: pinion-2/ca.crt}
                    - {key: tls.crt, path: pinion-2/tls.crt}
                    - {key: tls.key, path: pinion-2/tls.key}
                    - {key: allow-plain, path: pinion-2/allow-plain}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 50Gi}
