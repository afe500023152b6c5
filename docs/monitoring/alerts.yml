# Alert rules for Prometheus: name this file under `rule_files` in prometheus.yml. Each says what to
# do; docs/monitoring.md explains the figures. The scrape job is called `pinion` here.
groups:
  - name: pinion
    rules:
      - alert: PinionStoreDown
        expr: up{job="pinion"} == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: >-
            The other stores serve its regions as long as most of each region's replicas are left.
            `pinion cluster stores` says who is missing. Start the store again; its log says why it
            has ended.
      - alert: PinionCoreStopped
        expr: pinion_core_failed == 1 or pinion_core_up == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "core {{ $labels.core }} of {{ $labels.instance }} does not serve"
          description: >-
            A core stops after an error that it cannot handle, such as a failed sync of its log. The
            store's log names the error. Check the disk, and start the store again. A core that does
            not answer and has logged no error has stalled: check its processor and the swap.
      - alert: PinionRegionsWithoutLeader
        expr: pinion_regions_without_leader > 0 or pinion_scheduler_regions_without_leader > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} sees {{ $value }} regions without a leader"
          description: >-
            Their keys cannot be read or written, unless only this store is cut off. `pinion cluster
            status` names them. Start the missing stores; if they are lost for good, see `pinion
            cluster recover`.
      - alert: PinionNoScheduler
        expr: max by (job) (pinion_scheduler_reachable) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "no store reaches a leader of the system region"
          description: >-
            No transaction begins and no replica is replaced until most voters of the system region
            are back. Start the missing stores.
      - alert: PinionStoresSilent
        expr: max by (job) (pinion_stores_down) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} stores do not answer another store"
          description: >-
            `pinion cluster stores` names them. Start them again or check the network. `pinion
            cluster remove N --lost` replaces a store that will not return.
      - alert: PinionStoreFaulty
        expr: pinion_store_fault{cause!~"behind|disk_full"} == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "regions cannot count on {{ $labels.instance }}: {{ $labels.cause }}"
          description: >-
            The store runs, but the cluster may not bear the loss of another one. `pinion cluster
            status` and the stores' logs have the details. Stop no store until this is repaired.
      - alert: PinionStoreBehind
        expr: pinion_store_fault{cause="behind"} == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is behind its leaders"
          description: >-
            It catches up after an absence, or its disk or network is too slow. Stop no other store
            until `pinion cluster status --wait` ends with 0.
      - alert: PinionVotersMissing
        expr: >-
          max by (job) (pinion_regions_with_missing_voters > 0 or pinion_regions_with_few_voters >
          0)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "at least {{ $value }} regions lack voters"
          description: >-
            They survive fewer failures than they should. Start the missing stores, or add a store
            that can take their replicas.
      - alert: PinionPlacementDefects
        expr: max by (job) (pinion_scheduler_regions_with_defects) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} regions are not placed as they should be"
          description: >-
            `pinion cluster status` names one, and `pinion cluster explain` says why it stays so.
      - alert: PinionRulesUnmet
        expr: max by (job) (pinion_scheduler_unmet_rules) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} placement rules cannot be met"
          description: >-
            `pinion cluster status` names them. Add or label stores, or change the rules.
      - alert: PinionRegionsUnreported
        expr: max by (job) (pinion_scheduler_lacks_regions) == 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "the scheduler knows no region for some keys"
          description: >-
            Their region has no leader, and all its replicas may be on stores that are down.
            `pinion cluster status` names the region or the keys. Start the missing stores.
      - alert: PinionReplicasDamaged
        expr: pinion_regions_with_damaged_files > 0 or pinion_regions_that_wait_for_all_voters > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has replicas that are damaged or may have lost writes"
          description: >-
            The other stores have not replaced them. The store's log names the regions and files.
            Check the disk, and start every store that has a voter of these regions.
      - alert: PinionFilesSetAside
        expr: max without (core) (pinion_set_aside_files) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has set aside files that its start could not explain"
          description: >-
            A log of the store has lost its end, and these tables may be the only copy of some keys.
            If no keys are missing, remove the folder set-aside from its data directory.
      - alert: PinionFilesLost
        expr: sum by (instance) (increase(pinion_file_losses_total[1h])) > 0
        labels:
          severity: warning
        annotations:
          summary: "files of {{ $labels.instance }} were removed or replaced while it ran"
          description: >-
            `pinion cluster status` names them, and says if the store could not restore them. Find
            the job that changes the data directory: a stopped store cannot restore anything.
      - alert: PinionShortage
        expr: pinion_shortages > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} lacks a resource, and work waits for it"
          description: >-
            `pinion cluster status` says which, for example disk space or file descriptors.
      - alert: PinionDiskFull
        expr: max by (instance) (pinion_disk_full) == 1
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} refuses writes: its disk is full"
          description: >-
            Reads go on. Free some space or enlarge the disk, and writes are taken again by themselves.
      - alert: PinionDiskAlmostFull
        expr: >-
          min by (instance) (predict_linear(pinion_disk_available_bytes[6h], 24 * 3600)) < 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "the disk of {{ $labels.instance }} will be full within a day"
          description: >-
            Add a store to the cluster, which then takes its share of the data, or enlarge the disk.
      - alert: PinionQuotaExceeded
        expr: max by (quota) (pinion_quota_used_bytes / pinion_quota_size_bytes) > 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "the quota {{ $labels.quota }} is exceeded, and refuses writes"
          description: >-
            Reads go on. Delete keys under its prefix, or raise it with `pinion quota set`.
      - alert: PinionQuotaAlmostExceeded
        expr: max by (quota) (pinion_quota_used_bytes / pinion_quota_size_bytes) > 0.9 <= 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "nine tenths of the quota {{ $labels.quota }} are used"
          description: >-
            `pinion cluster usage` shows which keys take the space.
      - alert: PinionWritesDelayed
        expr: max by (instance) (pinion_write_pressure) > 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} delays writes: flushes and compactions are behind"
          description: >-
            The disk is slower than the writes need. Above 2 writes are refused as busy.
      - alert: PinionCpuThrottled
        expr: max by (instance) (rate(pinion_cpu_throttled_seconds_total[5m])) > 0.1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "a CPU quota keeps stopping {{ $labels.instance }}"
          description: >-
            Its requests wait meanwhile. Raise or remove the CPU limit of its container or unit, or
            give the store fewer cores than the limit has CPUs.
      - alert: PinionSlowLogWrites
        expr: >-
          histogram_quantile(0.9, sum by (instance, le)
          (rate(pinion_stage_seconds_bucket{stage="log_write"}[5m]))) > 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "one write in ten to the log of {{ $labels.instance }} takes 100 ms and more"
          description: >-
            The disk is slow, or something else uses it. Every write waits for it. `pinion cluster
            drain` moves everything off a store whose disk has to be replaced.
      - alert: PinionCallsRefused
        expr: >-
          sum by (instance) (rate(pinion_calls_refused_total{reason="server_busy"}[5m])) > 10
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} refuses {{ $value | humanize }} calls a second as busy"
          description: >-
            More calls arrive than the store can do. Clients come back later by themselves.
      - alert: PinionTransactionsConflict
        expr: >-
          (sum by (job) (rate(pinion_txn_aborts_total{cause=~".*_conflict|deadlock"}[5m])) > 1)
          > 0.5 * sum by (job) (rate(pinion_txn_commits_total[5m]))
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "transactions lose {{ $value | humanize }} tries a second to conflicts"
          description: >-
            That is more than one for every two commits. `pinion cluster contention` names the
            keys, and docs/transactions.md says what helps on busy keys.
      - alert: PinionSlowTransactions
        expr: >-
          histogram_quantile(0.9, sum by (job, le) (rate(pinion_txn_seconds_bucket[5m]))) > 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "one transaction in ten takes more than a second"
          description: >-
            The time includes retries, lock waits and the program's own work. `pinion top` shows
            the first two.
      - alert: PinionGarbageCollectionHeld
        expr: >-
          max by (job, kind, owner) (pinion_gc_holder_age_seconds)
          > on (job) group_left max by (job) (pinion_gc_retention_seconds) + 6 * 3600
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: >-
            the {{ $labels.kind }} of {{ $labels.owner }} has held garbage collection for
            {{ $value | humanizeDuration }}
          description: >-
            Old versions fill the disks meanwhile. `pinion txn safe-point` lists the holders, and
            its option `--release` removes a barrier.
      - alert: PinionGarbageCollectionStuck
        expr: >-
          max by (job) (pinion_gc_safe_point_age_seconds) > 3600 + max by (job)
          ({__name__=~"pinion_gc_retention_seconds|pinion_gc_holder_age_seconds"})
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "the GC safe point is {{ $value | humanizeDuration }} old, and nobody holds it"
          description: >-
            It waits until every region has resolved its old locks. Look for a region without a
            leader in `pinion cluster status`, and at `pinion txn locks`.
      - alert: PinionBackupOld
        expr: max by (job) (pinion_backup_age_seconds) > 2 * 86400
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "the last complete backup is {{ $value | humanizeDuration }} old"
          description: >-
            Look at the output of the job that runs `pinion backup create`. A cluster that has
            never had a backup does not raise this alert.
      - alert: PinionCertificateExpires
        expr: min by (instance) (pinion_certificate_expiry_seconds) < 30 * 86400
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "a certificate of {{ $labels.instance }} expires within 30 days"
          description: >-
            `pinion cluster status` says which. Renew a store's with `pinion cert store`;
            docs/security.md says how an authority is replaced.
