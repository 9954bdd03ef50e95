# Alerts for Waxwing. A cluster is the nodes of one job, in one namespace if they have that label.
# After a change, run: promtool test rules alerts_test.yml
groups:
  - name: waxwing
    rules:
      - alert: WaxwingNodeDown
        expr: up{job=~".*waxwing.*"} == 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}"
          description: >-
            Run `waxwing cluster status`. If the node responds there, the fault is in the scrape: the Targets page of
            Prometheus shows the error, often an expired certificate or a missing `observe` permission. A node with an
            empty disk refuses scrapes. If its process has ended, the exit code and the last line of its log say why
            (docs/reference/cli.md). Of three nodes only one may be down, so postpone maintenance of the others.

      - alert: WaxwingNodeNotReady
        expr: waxwing_ready == 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} runs, but is not ready"
          description: >-
            On the node, run `waxwing healthcheck -c FILE --page /readyz`, which names the check that fails: the node
            has no contact with a majority, has corrupt data, cannot use the policy, or its certificate has expired. A
            restart cures none of these.

      # In Kubernetes, a pod that is gone has no series `up`. So a cluster counts for a day after its last scrape, unless
      # its service is scraped under another job.
      - alert: WaxwingNoLeader
        expr: |-
          (
            group by (namespace, job) (
              last_over_time(waxwing_raft_leader_contact_seconds[1d])
              unless on (namespace, service) waxwing_raft_leader_contact_seconds{service!=""} <= 10
            )
            or max by (namespace, job) (up{job=~".*waxwing.*"}) == 0
          )
          unless min by (namespace, job) (waxwing_raft_leader_contact_seconds) <= 10
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No node of the cluster {{ $labels.job }} reports a leader"
          description: >-
            A majority of the nodes is down, or they cannot reach each other's peer port, so nothing is acknowledged.
            `waxwing cluster status` shows which nodes answer, also without a leader. Bring them back with their disks;
            then nothing is lost. Only if their disks are gone, follow docs/runbooks/disaster-recovery.md. If the
            status is ok, Prometheus cannot scrape any node. If you have removed the cluster, silence this alert for a
            day.

      - alert: WaxwingNoCommits
        expr: |-
          max by (namespace, job) (max_over_time(waxwing_raft_uncommitted_entries[90s])) > 0
          unless sum by (namespace, job) (increase(waxwing_raft_commit_seconds_count[2m])) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The cluster {{ $labels.job }} has a leader, but commits nothing"
          description: >-
            A majority of the nodes responds to the leader, but does not store its entries, so writes wait. `waxwing
            cluster status` names a full disk or a missing encryption key. Otherwise check the network from the leader.

      - alert: WaxwingPeerLinkBreaks
        expr: increase(waxwing_peer_link_breaks_total[5m]) >= 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.purpose }} links of {{ $labels.instance }} keep breaking"
          description: >-
            Publishes, consumer groups or requests that pass between two nodes are interrupted again and again. Run
            `waxwing cluster status`: its list of problems names the other node and the last cause. Check the network
            between their peer ports.

      - alert: WaxwingPeerUnreachable
        expr: waxwing_raft_peer_contact_seconds > 10
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "The leader receives no response from {{ $labels.peer }}"
          description: >-
            The cluster has one copy fewer than it should. If the node runs, look for `peer refused` in its log and in
            the leader's, and check the network between their peer ports. If it is gone for good, replace it
            (docs/runbooks/nodes.md).

      - alert: WaxwingFrequentElections
        expr: max by (namespace, job) (changes(waxwing_raft_term[15m])) > 6
        labels: {severity: warning}
        annotations:
          summary: "The cluster {{ $labels.job }} keeps electing leaders"
          description: >-
            Each election pauses publishers, and this is more than a rolling restart causes. Look for nodes that
            restart, for CPU throttling, for a slow disk (`waxwing_raft_append_seconds`) and for a slow network
            (`waxwing_raft_peer_roundtrip_seconds`).

      - alert: WaxwingDiskFilling
        expr: waxwing_storage_free_bytes < 2 * waxwing_storage_guard_bytes
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full"
          description: >-
            Free space is less than twice the guard, below which publishes are refused. Find the large topics and those
            without retention with `waxwing topic ls`, and limit them with `waxwing topic alter NAME --max-age 7d` or
            `--max-bytes`. Or enlarge the disks. Every node stores every topic, so more nodes add no space.
            Tiered topics free space automatically, unless `waxwing cluster status` reports a tiered storage failure.

      - alert: WaxwingDiskFull
        expr: waxwing_storage_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is full"
          description: >-
            The node has freed all that it can. Once a majority is full, publishes are refused; reading continues. Lower
            the retention of large topics, remove a topic, or enlarge the disk. Never delete files in the data
            directory. With tiered topics, first see in `waxwing cluster status` why their records do not move.
            Publishing resumes by itself.

      - alert: WaxwingNodeBehind
        expr: waxwing_raft_lag_seconds >= 8
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is {{ $value | humanizeDuration }} behind the leader"
          description: >-
            A voter has sent its clients to other nodes. A standby gives its readers old data, and would lose that much
            in a failover. `waxwing cluster status` names a full or slow disk; otherwise check the network from the
            leader. The node recovers by itself once it has caught up.

      - alert: WaxwingDiskSlow
        expr: histogram_quantile(0.99, rate(waxwing_raft_append_seconds_bucket[5m])) > 0.1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "An fsync on {{ $labels.instance }} often takes over 100 ms"
          description: >-
            Every acknowledgement waits for the disks of a majority. Check whether another process uses this disk, and
            whether a cloud volume has reached its limit of operations or bytes per second. If the node leads, `waxwing
            cluster transfer-leader` helps until it has a faster disk.

      - alert: WaxwingDiskVerySlow
        expr: waxwing_storage_slow == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} takes over 100 ms for an average write"
          description: >-
            If other nodes are faster, they have taken over its leadership and its clients, and the cluster has no node
            to spare. `waxwing cluster status` shows which disks are slow. Read the kernel's log for errors of the
            device, and check the limits of a cloud volume. The node serves again by itself once its disk is well.

      - alert: WaxwingDiskStalled
        expr: increase(waxwing_raft_stalls_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A write on {{ $labels.instance }} took over 5 s"
          description: >-
            The disk hung. If a write takes 10 s, the broker exits with code 72. No acknowledged record is lost. Read
            the kernel's log for errors of the device, and move the node to another disk if this repeats.

      - alert: WaxwingDecoderPanicked
        expr: sum without (decoder) (increase(waxwing_decoder_panics_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "A decoder of {{ $labels.instance }} has panicked"
          description: >-
            The node has refused a request, or reported stored records as corrupt, and goes on. This is a bug, and
            someone may be trying to exploit it. Find "a decoder has panicked" in the log, report the stack as
            SECURITY.md describes, and upgrade when there is a fix.

      - alert: WaxwingDamagedData
        expr: waxwing_storage_damaged_segments > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has corrupt data that was not repaired"
          description: >-
            A node repairs a segment from another node by itself, so no intact copy is in reach. Start all other nodes.
            On a single node, stop it, run `waxwing storage verify DATA-DIR` to see which records are affected, and
            restore a backup if you need them. Then replace the disk.

      - alert: WaxwingDivergentData
        expr: waxwing_cluster_divergent_segments > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has other data than another node"
          description: >-
            Nodes must store the same records, so this is a bug or failing hardware. The nodes' logs name the segment.
            Stop the node that differs from the majority, keep a copy of its data directory for a bug report, and
            replace it (docs/runbooks/nodes.md).

      - alert: WaxwingHistoriesDiffer
        expr: increase(waxwing_cluster_history_conflicts_total[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} and another node have applied different entries"
          description: >-
            A node that the majority contradicts has ended. If no majority agrees, writes are refused. Keep all data
            directories, and follow docs/runbooks/divergence.md.

      - alert: WaxwingOldClusterNotFenced
        expr: waxwing_cluster_unfenced_ancestors > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The cluster that {{ $labels.instance }} replaces has not confirmed its fence"
          description: >-
            If the old nodes come back, they take writes until a node or a native client of this cluster reaches them.
            Keep clients away from them. If they are destroyed, run `waxwing cluster fence --gone`.

      - alert: WaxwingErasureLate
        expr: waxwing_storage_unerased_seconds > 24 * 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Deleted records are still on the disk of {{ $labels.instance }}"
          description: >-
            `waxwing cluster status` says why erasing cannot go on, usually because the disk is full or a segment is
            corrupt (docs/operations/erasure.md). This rule has the default of `storage.erase_within`; change it with
            that setting, and remove it if erasure is off.

      - alert: WaxwingEncryptionKeyRemoved
        expr: waxwing_encryption_removed_keys > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} needs an encryption key that was removed"
          description: >-
            The key is only in the node's memory. Do not restart the node. Put the key back, or wait until
            `waxwing storage status` no longer lists it (docs/operations/encryption.md).

      - alert: WaxwingArchiveBehind
        expr: max by (namespace, job) (waxwing_archive_age_seconds) > 60
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "A restore from the archive would lose the last {{ $value | humanizeDuration }}"
          description: >-
            `waxwing cluster status` says why uploads fail. Without an error, the bucket is slower than the publishers.
            Act before the Raft log is trimmed, which leaves a gap (docs/runbooks/archive.md).

      - alert: WaxwingArchiveUnusable
        expr: |-
          count by (namespace, job) (waxwing_archive_failing)
          unless count by (namespace, job) (waxwing_archive_age_seconds)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The leader knows of nothing that can be restored from the archive"
          description: >-
            `waxwing cluster status` says why the bucket cannot be read or written. Without an error, the first base is
            still being uploaded (docs/runbooks/archive.md).

      - alert: WaxwingArchiveGap
        expr: time() - max by (namespace, job) (waxwing_archive_gap_end_seconds) < 3600
        labels: {severity: warning}
        annotations:
          summary: "The archive has a period that cannot be restored"
          description: >-
            Entries left the Raft log before they were uploaded, or something deleted objects. The next base ends the
            gap by itself, and this alert ends an hour later (docs/runbooks/archive.md).

      - alert: WaxwingArchiveFailing
        expr: max by (namespace, job) (waxwing_archive_failing) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Uploading to the archive, or deleting from it, fails"
          description: >-
            `waxwing cluster status` says why. Without new bases a restore takes longer and longer, and without
            deletions records outlive `archive.keep` (docs/runbooks/archive.md).

      - alert: WaxwingTierFailing
        expr: waxwing_tier_failing > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot read or write the old records of tiered topics"
          description: >-
            `waxwing cluster status` says why. Readers of old records may wait, and the disks may fill up. The bucket
            has the only copy, so delete nothing there, and do not change its URL (docs/runbooks/archive.md).

      - alert: WaxwingTierBehind
        expr: |-
          max by (namespace, job) (waxwing_tier_backlog_bytes)
          > max by (namespace, job) (waxwing_tier_backlog_bytes offset 10m)
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize1024 }}B are due to move to the bucket, and that keeps growing"
          description: >-
            `waxwing cluster status` says why offloading fails. Without an error, the bucket is slower than the
            publishers. Publishes are refused once the disks are full (docs/runbooks/archive.md).

      - alert: WaxwingClockSkew
        expr: abs(waxwing_clock_ahead_seconds) > 5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from that of the cluster"
          description: >-
            One wrong clock does no harm to records, but the node checks certificates with it. Repair NTP on that
            machine. If all nodes report this after a stop of more than 7 days, check their clocks and run `waxwing
            cluster accept-clock`. See docs/runbooks/clocks.md.

      - alert: WaxwingCertificateNotRenewed
        expr: |-
          waxwing_tls_certificate_expiry_seconds - timestamp(waxwing_tls_certificate_expiry_seconds)
          < clamp_max(waxwing_tls_certificate_lifetime_seconds / 4, 30 * 86400)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: >-
            Waxwing and cert-manager renew a certificate when a third of its lifetime is left, and SPIRE at half. This
            one has less than a quarter left, and less than 30 days. The log of the node, or of the program that renews
            for it, has the reason. To renew by hand, run `waxwing cert renew FILE`, or replace the files. The node
            loads them without a restart. Once the certificate has expired, nobody can connect to the node.

      - alert: WaxwingNothingRenewsCertificate
        expr: waxwing_certificate_renewal_failing == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Nothing renews the certificate of {{ $labels.instance }}"
          description: >-
            The node stops serving when its certificate expires. `waxwing cluster status` has the reason. If no node
            issues certificates, add a voter (docs/runbooks/nodes.md).

      - alert: WaxwingReloadFailed
        expr: waxwing_reload_failing == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The last reload of {{ $labels.instance }} has failed"
          description: >-
            The node goes on with its previous settings, but may not start again. `waxwing cluster status` names the
            fault. Correct it, and reload the node.

      - alert: WaxwingCertificateReloadFailing
        expr: |-
          increase(waxwing_tls_reloads_total{result="failed"}[5m]) > 0
          unless ignoring (result) increase(waxwing_tls_reloads_total{result="ok"}[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot load its certificate files"
          description: >-
            The node goes on with the last valid content, but would not start again with these files. Its log names the
            file and the fault, and so does `waxwing config check FILE`. Often the key does not match the certificate,
            or the broker may not read it.

      - alert: WaxwingRevocationsCannotArrive
        expr: waxwing_tls_crl_problems > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} may accept certificates that your CA has revoked"
          description: >-
            A revocation list is missing, expired or ignored, or its URL fails. With `tls.crl_expired: refuse`, an
            expired list also locks clients out. `waxwing cluster status` and the node's log name the list. For
            Waxwing's own CA, `waxwing pki crl DIR` writes a new one.

      - alert: WaxwingOIDCKeysCannotArrive
        expr: waxwing_oidc_problems > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot fetch the keys of an OIDC issuer"
          description: >-
            The node keeps the keys that it has, but has none after a restart, and then exchanges no token of that
            issuer. `waxwing cluster status` and the node's log name the issuer and the cause. If the issuer has a
            private CA, add that to `tls.ca`.

      - alert: WaxwingAuditLinesLost
        expr: increase(waxwing_audit_lines_total{result="lost"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has lost lines of its audit log"
          description: >-
            The audit log could not be written, or not fast enough. Look for errors in the node's log, and check the
            disk. The lines before the gap show whether one client caused a flood (docs/operations/audit.md).

      - alert: WaxwingLimitNear
        expr: max by (namespace, job, limit) (waxwing_limit_used_ratio) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the limit {{ $labels.limit }} of {{ $labels.job }} is used"
          description: >-
            The cluster, or one identity, will soon be refused more. Remove what is no longer needed. Most limits grow
            with the memory of the smallest node; docs/reference/limits.md has their values.

      - alert: WaxwingLimitReached
        expr: |-
          sum by (namespace, job, limit) (
            increase(waxwing_limit_reached_total{
              limit!~"in_flight_bytes|publish_quota|read_quota|compaction_backlog|tier_backlog"}[15m])
          ) > 0
        labels: {severity: warning}
        annotations:
          summary: "Clients of {{ $labels.job }} reach the limit {{ $labels.limit }}"
          description: >-
            Requests or connections were refused. docs/reference/limits.md says what the limit protects, and whether you can raise
            it. `waxwing clients` shows who is connected; a client that leaks connections or subscriptions is the usual
            cause. For `storage_quota`, lower the retention of the topics or raise their quota in the policy. The rule
            leaves out the limits that slow clients down instead of refusing them.

      - alert: WaxwingTransactionalIDsForgotten
        expr: sum by (namespace, job) (increase(waxwing_transactional_ids_forgotten_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Transactional ids are forgotten early, so old savepoints of Flink cannot be resumed"
          description: >-
            The leader logs "transactional id forgotten" with the identity, and how long the id was idle. Older
            savepoints of that identity fail to commit; running jobs go on. Give each job its own identity, take
            checkpoints less often, or give the smallest node 2 GiB.

      - alert: WaxwingGroupLagging
        expr: max by (namespace, job, group) (waxwing_group_lag_seconds) > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The group {{ $labels.group }} is {{ $value | humanizeDuration }} behind"
          description: >-
            Run `waxwing group show GROUP`. If it has no members, start its consumers; if it is paused, resume it. If
            retries grow while the ack floor stands still, one record keeps failing: set `--max-deliver` and
            `--dead-letter` with `waxwing group alter`. Otherwise add members. Act before retention deletes the records.
            A Kafka group also holds back a queue if it has never committed. If it only ever had `subscribe`, it expires
            after a day without members. Any other stays until `waxwing group rm GROUP`.

      - alert: WaxwingQueueNearlyFull
        expr: max by (namespace, job, topic) (waxwing_queue_full_ratio) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The queue {{ $labels.topic }} is {{ $value | humanizePercentage }} full"
          description: >-
            A full queue refuses publishes. `waxwing topic show QUEUE` names the group with the most unfinished records.
            Start more workers for that group, or remove it with `waxwing group rm GROUP` if nobody uses it. Or raise
            `--max-records` or `--max-bytes` with `waxwing topic alter`.

      # Only the leader exports the health issues. With last_over_time, an election or a failed scrape restarts no
      # alert.
      - alert: WaxwingGroupLosingJobs
        # The counter also has a Kafka group's loss, whose health issue ends with its next commit.
        expr: >-
          max by (namespace, job, group) (last_over_time(waxwing_group_trouble{trouble="losing jobs"}[2m])) > 0
          or max by (namespace, job, group) (increase(waxwing_group_lost_records_total[1h])) > 0
        labels: {severity: critical}
        annotations:
          summary: "The group {{ $labels.group }} is losing records"
          description: >-
            Retention, a purge or erasure has deleted records that the group had not finished. `waxwing group show
            GROUP` says how many. Add workers, or raise the topic's limits with `waxwing topic alter`. The alert ends an
            hour after the group has gone on, or was reset.

      - alert: WaxwingGroupFailing
        expr: max by (namespace, job, group) (last_over_time(waxwing_group_trouble{trouble="failing"}[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The group {{ $labels.group }} is failing"
          description: >-
            Some of its records keep failing. Read the errors with `waxwing group show GROUP`, and fix the worker
            or its dependencies. To give up on a record that never succeeds, use `waxwing record set-aside`, or set
            `--max-deliver` and `--dead-letter` with `waxwing group alter`.

      - alert: WaxwingGroupStalled
        expr: max by (namespace, job, group) (last_over_time(waxwing_group_trouble{trouble="stalled"}[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The group {{ $labels.group }} is stalled"
          description: >-
            It has workers and a backlog, but nothing is being worked on. Check that the workers ask for records and may
            consume the topic, or that Kafka consumers commit. `waxwing group show GROUP` shows a limit or an earlier
            record that blocks delivery.

      - alert: WaxwingGroupWithoutWorker
        expr: max by (namespace, job, group) (last_over_time(waxwing_group_trouble{trouble="without a worker"}[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The group {{ $labels.group }} is without a worker"
          description: >-
            It has a backlog, and no worker is connected. Start a worker. If the group should wait, run `waxwing group
            pause GROUP`. If nobody needs it, run `waxwing group rm GROUP`.

      - alert: WaxwingGroupCannotWriteDeadLetters
        expr: max by (namespace, job, group) (last_over_time(waxwing_group_trouble{trouble="cannot write dead letters"}[2m])) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The group {{ $labels.group }} cannot write dead letters"
          description: >-
            Dead records are parked in their own topic. `waxwing group show GROUP` says why: the dead-letter topic is
            missing, compacted or over its quota, or the identity that chose it is revoked or has lost a permission.
            Choose the topic again with `waxwing group alter GROUP --dead-letter TOPIC`.

      - alert: WaxwingGroupDeadJobs
        expr: max by (namespace, job, group) (last_over_time(waxwing_group_trouble{trouble="dead jobs"}[2m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "The group {{ $labels.group }} has dead records"
          description: >-
            They were rejected, or delivered too often. `waxwing dlq ls GROUP` lists them with the reason. Repair the
            worker and run `waxwing dlq replay GROUP`, or discard them with `waxwing dlq purge GROUP`.
