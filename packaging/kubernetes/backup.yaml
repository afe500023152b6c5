# A full backup each night, on a volume of its own. See docs/operating/kubernetes.md.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: pinion-backups
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 400Gi}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: pinion-backup
spec:
  schedule: "0 3 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      # A second attempt builds on the files of the first.
      backoffLimit: 3
      # A job that hangs must not prevent the next one.
      activeDeadlineSeconds: 82800
      template:
        metadata:
          # With the stores' label, the Service and the budget would take this pod for a store.
          labels: {app.kubernetes.io/name: pinion-backup, pinion-client: "true"}
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 10001
            runAsGroup: 10001
            fsGroup: 10001
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: {type: RuntimeDefault}
          containers:
            - name: backup
              image: pinion:latest
              imagePullPolicy: IfNotPresent
              command:
                - sh
                - -euc
                - |
                  if [ -e /var/lib/pinion-certs/ca.crt ]; then
                    export PINION_CERTS=/var/lib/pinion-certs
                  fi
                  pinion backup create "$DESTINATION"
                  pinion backup verify "$DESTINATION"
                  pinion backup prune "$DESTINATION" --keep 7
              env:
                - {name: PINION_CONNECT, value: "pinion:20160"}
                - {name: DESTINATION, value: /var/lib/pinion-backups/pinion}
              resources:
                requests: {cpu: 500m, memory: 512Mi}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: {drop: [ALL]}
              volumeMounts:
                - {name: backups, mountPath: /var/lib/pinion-backups}
                - {name: certs, mountPath: /var/lib/pinion-certs, readOnly: true}
                - {name: tmp, mountPath: /tmp}
          volumes:
            - name: backups
              persistentVolumeClaim: {claimName: pinion-backups}
            # A cluster without TLS does not have this secret.
            - name: certs
              secret: {secretName: pinion-admin, optional: true, defaultMode: 0440}
            - name: tmp
              emptyDir: {}
