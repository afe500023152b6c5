# A pod for an administrator's commands, which must reach each store by its name. It ends after a
# day. See docs/operating/kubernetes.md.
apiVersion: v1
kind: Pod
metadata:
  name: pinion-admin
  labels: {app.kubernetes.io/name: pinion-admin, pinion-client: "true"}
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  # As a container's first process, `sleep` ignores SIGTERM.
  terminationGracePeriodSeconds: 1
  securityContext:
    runAsNonRoot: true
    runAsUser: 10001
    runAsGroup: 10001
    fsGroup: 10001
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: admin
      image: pinion:latest
      imagePullPolicy: IfNotPresent
      command: [sleep, 1d]
      env:
        - {name: PINION_CONNECT, value: "pinion:20160"}
        - {name: PINION_CERTS, value: /var/lib/pinion-certs}
      resources:
        requests: {cpu: 10m, memory: 64Mi}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: certs, mountPath: /var/lib/pinion-certs, readOnly: true}
  volumes:
    - name: certs
      secret: {secretName: pinion-admin, defaultMode: 0440}
