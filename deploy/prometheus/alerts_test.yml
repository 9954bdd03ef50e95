# promtool test rules alerts_test.yml
#
# Each test lists all alerts that fire, so the healthy series in it must fire none.
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: a node is down; a restart and other jobs do not count
    interval: 1m
    input_series:
      - {series: 'up{job="waxwing", instance="a"}', values: 0x10}
      - {series: 'up{job="waxwing", instance="b"}', values: 1 1 1 0 0 1x5}
      - {series: 'up{job="waxwing", instance="d"}', values: 1x10}
      - {series: 'up{job="postgres", instance="c"}', values: 0x10}
    promql_expr_test:
      - expr: &firing count by (alertname, job, instance, peer, group, limit) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="WaxwingNodeDown", job="waxwing", instance="a"}', value: 1}

  - name: a node is not ready
    interval: 1m
    input_series:
      - {series: 'waxwing_ready{job="waxwing", instance="a"}', values: 0x10}
      - {series: 'waxwing_ready{job="waxwing", instance="b"}', values: 1 1 1 0 0 1x5}
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="WaxwingNodeNotReady", job="waxwing", instance="a"}', value: 1}

  - name: no node hears a leader; in the other cluster only one does not
    interval: 1m
    input_series:
      - {series: 'waxwing_raft_leader_contact_seconds{job="waxwing", instance="a"}', values: 0+60x5}
      - {series: 'waxwing_raft_leader_contact_seconds{job="waxwing", instance="b"}', values: 0+60x5}
      - {series: 'waxwing_raft_leader_contact_seconds{instance="a", job="waxwing-2"}', values: 0+60x5}
      - {series: 'waxwing_raft_leader_contact_seconds{instance="b", job="waxwing-2"}', values: 0x5}
    promql_expr_test:
      - expr: *firing
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="WaxwingNoLeader", job="waxwing"}', value: 1}

  - name: the last node dies or its pod is deleted, beside a healthy cluster and another program
    interval: 1m
    input_series:
      - {series: 'waxwing_raft_leader_contact_seconds{job="waxwing"}', values: 0 60 120 stale}
      - {series: 'waxwing_raft_leader_contact_seconds{job="waxwing-2"}', values: 0x60}
      - {series: 'up{job="waxwing-3"}', values: 0x60}
      - {series: 'up{job="waxwing-exporter"}', values: 1x60}
    promql_expr_test:
      - expr: *firing
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="WaxwingNoLeader", job="waxwing"}', value: 1}
          - {labels: '{alertname="WaxwingNoLeader", job="waxwing-3"}', value: 1}
          - {labels: '{alertname="WaxwingNodeDown", job="waxwing-3"}', value: 1}

  - name: a healthy cluster gets another job
    interval: 1m
    input_series:
      - {series: 'waxwing_raft_leader_contact_seconds{job="waxwing", service="mq-nodes"}', values: 0 0 stale}
      - {series: 'waxwing_raft_leader_contact_seconds{job="mq-waxwing", service="mq-nodes"}', values: _ _ 0x10}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: []}

  - name: a leader commits nothing, and keeps stepping down; a busy one and an idle one do not count
    interval: 1m
    input_series:
      - {series: 'waxwing_raft_uncommitted_entries{job="waxwing"}', values: 4 4 stale 4 4 stale 4}
      - {series: 'waxwing_raft_commit_seconds_count{job="waxwing"}', values: 9x10}
      - {series: 'waxwing_raft_uncommitted_entries{job="waxwing-2"}', values: 4x10}
      - {series: 'waxwing_raft_commit_seconds_count{job="waxwing-2"}', values: 0+9x10}
      - {series: 'waxwing_raft_uncommitted_entries{job="waxwing-3"}', values: 0x10}
      - {series: 'waxwing_raft_commit_seconds_count{job="waxwing-3"}', values: 9x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="WaxwingNoCommits", job="waxwing"}', value: 1}

  - name: a follower does not respond
    interval: 1m
    input_series:
      - {series: 'waxwing_raft_peer_contact_seconds{job="waxwing", peer="a"}', values: 0+60x5}
      - {series: 'waxwing_raft_peer_contact_seconds{job="waxwing", peer="b"}', values: 0.1x5}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="WaxwingPeerUnreachable", job="waxwing", peer="a"}', value: 1}

  - name: a link that keeps breaking, and one that a rolling restart breaks
    interval: 1m
    input_series:
      - {series: 'waxwing_peer_link_breaks_total{job="waxwing", purpose="group"}', values: 0+10x10}
      - {series: 'waxwing_peer_link_breaks_total{job="waxwing", purpose="request"}', values: 0 1 2x8}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="WaxwingPeerLinkBreaks", job="waxwing"}', value: 1}

  - name: more elections than a rolling restart causes
    interval: 1m
    input_series:
      - {series: 'waxwing_raft_term{job="waxwing"}', values: 1+1x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="WaxwingFrequentElections", job="waxwing"}', value: 1}

  - name: a disk fills up
    interval: 1m
    input_series:
      - {series: 'waxwing_storage_free_bytes{job="waxwing", instance="a"}', values: 190x30}
      - {series: 'waxwing_storage_free_bytes{job="waxwing", instance="b"}', values: 210x30}
      - {series: 'waxwing_storage_guard_bytes{job="waxwing", instance="a"}', values: 100x30}
      - {series: 'waxwing_storage_guard_bytes{job="waxwing", instance="b"}', values: 100x30}
      - {series: 'waxwing_storage_full{job="waxwing", instance="a"}', values: 0x20 1x10}
      - {series: 'waxwing_storage_full{job="waxwing", instance="b"}', values: 0x30}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="WaxwingDiskFilling", job="waxwing", instance="a"}', value: 1}
      - expr: *firing
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="WaxwingDiskFilling", job="waxwing", instance="a"}', value: 1}
          - {labels: '{alertname="WaxwingDiskFull", job="waxwing", instance="a"}', value: 1}

  - name: a disk is slow
    interval: 1m
    input_series:
      - {series: 'waxwing_raft_append_seconds_bucket{job="waxwing", instance="a", le="0.05"}', values: 0+90x20}
      - {series: 'waxwing_raft_append_seconds_bucket{job="waxwing", instance="b", le="0.05"}', values: 0+100x20}
      - {series: 'waxwing_raft_append_seconds_bucket{job="waxwing", instance="a", le="1"}', values: 0+100x20}
      - {series: 'waxwing_raft_append_seconds_bucket{job="waxwing", instance="b", le="1"}', values: 0+100x20}
      - {series: 'waxwing_raft_append_seconds_bucket{job="waxwing", instance="a", le="+Inf"}', values: 0+100x20}
      - {series: 'waxwing_raft_append_seconds_bucket{job="waxwing", instance="b", le="+Inf"}', values: 0+100x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="WaxwingDiskSlow", job="waxwing", instance="a"}', value: 1}

  - name: a node stays behind; one catches up, and one is a little behind all the time
    interval: 1m
    input_series:
      - {series: 'waxwing_raft_lag_seconds{job="waxwing", instance="a"}', values: 0 50x5}
      - {series: 'waxwing_raft_lag_seconds{job="waxwing", instance="b"}', values: 0 50 20 0x3}
      - {series: 'waxwing_raft_lag_seconds{job="waxwing", instance="c"}', values: 3x6}
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="WaxwingNodeBehind", job="waxwing", instance="a"}', value: 1}

  - name: a disk stays very slow, and another one recovers
    interval: 1m
    input_series:
      - {series: 'waxwing_storage_slow{job="waxwing", instance="a"}', values: 0 1x5}
      - {series: 'waxwing_storage_slow{job="waxwing", instance="b"}', values: 0 1 0x4}
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="WaxwingDiskVerySlow", job="waxwing", instance="a"}', value: 1}

  - name: a disk hangs once
    interval: 1m
    input_series:
      - {series: 'waxwing_raft_stalls_total{job="waxwing", instance="a"}', values: 0 0 1x20}
      - {series: 'waxwing_raft_stalls_total{job="waxwing", instance="b"}', values: 3x22}
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="WaxwingDiskStalled", job="waxwing", instance="a"}', value: 1}
      - expr: *firing
        eval_time: 20m
        exp_samples: []

  - name: a decoder has panicked once
    interval: 1m
    input_series:
      - {series: 'waxwing_decoder_panics_total{job="waxwing", instance="a", decoder="zstd"}', values: 0x5 1x10}
      - {series: 'waxwing_decoder_panics_total{job="waxwing", instance="b", decoder="zstd"}', values: 0x15}
    promql_expr_test:
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="WaxwingDecoderPanicked", job="waxwing", instance="a"}', value: 1}

  - name: corruption stays; corruption that is repaired does not count
    interval: 1m
    input_series:
      - {series: 'waxwing_storage_damaged_segments{job="waxwing", instance="a"}', values: 1x15}
      - {series: 'waxwing_storage_damaged_segments{job="waxwing", instance="b"}', values: 0x8 1 1 1 0x3}
    promql_expr_test:
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="WaxwingDamagedData", job="waxwing", instance="a"}', value: 1}

  - name: nodes differ
    interval: 1m
    input_series:
      - {series: 'waxwing_cluster_divergent_segments{job="waxwing", instance="a"}', values: 1x15}
      - {series: 'waxwing_cluster_divergent_segments{job="waxwing", instance="b"}', values: 0x15}
    promql_expr_test:
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="WaxwingDivergentData", job="waxwing", instance="a"}', value: 1}

  - name: histories differ, and an old cluster is not fenced
    interval: 1m
    input_series:
      - {series: 'waxwing_cluster_history_conflicts_total{job="waxwing", instance="a"}', values: 0x5 1x10}
      - {series: 'waxwing_cluster_history_conflicts_total{job="waxwing", instance="b"}', values: 0x15}
      - {series: 'waxwing_cluster_unfenced_ancestors{job="waxwing", instance="a"}', values: 0x15}
      - {series: 'waxwing_cluster_unfenced_ancestors{job="waxwing", instance="b"}', values: 1x15}
    promql_expr_test:
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="WaxwingHistoriesDiffer", job="waxwing", instance="a"}', value: 1}
          - {labels: '{alertname="WaxwingOldClusterNotFenced", job="waxwing", instance="b"}', value: 1}

  - name: erasure is late
    interval: 1m
    input_series:
      - {series: 'waxwing_storage_unerased_seconds{job="waxwing", instance="a"}', values: 86400+60x20}
      - {series: 'waxwing_storage_unerased_seconds{job="waxwing", instance="b"}', values: 80000+60x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="WaxwingErasureLate", job="waxwing", instance="a"}', value: 1}

  - name: a key is removed too early
    interval: 1m
    input_series:
      - {series: 'waxwing_encryption_removed_keys{job="waxwing", instance="a"}', values: 0 1 1}
      - {series: 'waxwing_encryption_removed_keys{job="waxwing", instance="b"}', values: 0 0 0}
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="WaxwingEncryptionKeyRemoved", job="waxwing", instance="a"}', value: 1}

  - name: the archive fails under two leaders, and gets a gap
    interval: 1m
    input_series:
      - {series: 'waxwing_archive_age_seconds{job="waxwing", instance="a"}', values: 0+60x97 0x20}
      - {series: 'waxwing_archive_age_seconds{job="waxwing", instance="b"}', values: 0x97 5880+60x20}
      - {series: 'waxwing_archive_failing{job="waxwing", instance="a"}', values: 1x97 0x20}
      - {series: 'waxwing_archive_failing{job="waxwing", instance="b"}', values: 0x97 1x20}
      - {series: 'waxwing_archive_gap_end_seconds{job="waxwing", instance="a"}', values: 0x118}
      - {series: 'waxwing_archive_gap_end_seconds{job="waxwing", instance="b"}', values: 0x97 5880+60x20}
      - {series: 'waxwing_archive_gap_end_seconds{job="waxwing", namespace="earlier", instance="c"}', values: 600x118}
    promql_expr_test:
      - expr: *firing
        eval_time: 100m
        exp_samples:
          - {labels: '{alertname="WaxwingArchiveBehind", job="waxwing"}', value: 1}
          - {labels: '{alertname="WaxwingArchiveFailing", job="waxwing"}', value: 1}
          - {labels: '{alertname="WaxwingArchiveGap", job="waxwing"}', value: 1}

  - name: one archive has no base yet, and another is complete
    interval: 1m
    input_series:
      - {series: 'waxwing_archive_failing{job="waxwing", instance="a"}', values: 0x10}
      - {series: 'waxwing_archive_failing{job="waxwing-2", instance="a"}', values: 0x10}
      - {series: 'waxwing_archive_age_seconds{job="waxwing-2", instance="a"}', values: 0x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="WaxwingArchiveUnusable", job="waxwing"}', value: 1}

  - name: a standby lacks tiered storage; a download of another node has failed once
    interval: 1m
    input_series:
      - {series: 'waxwing_tier_failing{job="waxwing", instance="a"}', values: 1x15}
      - {series: 'waxwing_tier_failing{job="waxwing", instance="b"}', values: 0x9 1 1 0x3}
    promql_expr_test:
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="WaxwingTierFailing", job="waxwing", instance="a"}', value: 1}

  - name: a backlog grows under two leaders; another shrinks after a large topic became tiered
    interval: 1m
    input_series:
      - {series: 'waxwing_tier_backlog_bytes{job="waxwing", instance="a"}', values: 0+100x24 stale}
      - {series: 'waxwing_tier_backlog_bytes{job="waxwing", instance="b"}', values: _x25 2500+100x25}
      - {series: 'waxwing_tier_backlog_bytes{job="waxwing-2", instance="a"}', values: 0x10 9000-100x40}
    promql_expr_test:
      - expr: *firing
        eval_time: 45m
        exp_samples:
          - {labels: '{alertname="WaxwingTierBehind", job="waxwing"}', value: 1}

  - name: a clock is behind
    interval: 1m
    input_series:
      - {series: 'waxwing_clock_ahead_seconds{job="waxwing", instance="a"}', values: -6x15}
      - {series: 'waxwing_clock_ahead_seconds{job="waxwing", instance="b"}', values: 2x15}
    promql_expr_test:
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="WaxwingClockSkew", job="waxwing", instance="a"}', value: 1}

  - name: a certificate of an hour is renewed after 40 minutes, and another is not
    interval: 1m
    input_series:
      - {series: 'waxwing_tls_certificate_expiry_seconds{job="waxwing", instance="a"}', values: 3600x100}
      - {series: 'waxwing_tls_certificate_lifetime_seconds{job="waxwing", instance="a"}', values: 3600x100}
      - {series: 'waxwing_tls_certificate_expiry_seconds{job="waxwing", instance="b"}', values: 3600x40 6000x39 8400x19}
      - {series: 'waxwing_tls_certificate_lifetime_seconds{job="waxwing", instance="b"}', values: 3600x100}
    promql_expr_test:
      - expr: *firing
        eval_time: 40m
        exp_samples: []
      - expr: *firing
        eval_time: 48m
        exp_samples:
          - {labels: '{alertname="WaxwingCertificateNotRenewed", job="waxwing", instance="a"}', value: 1}
      - expr: *firing
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="WaxwingCertificateNotRenewed", job="waxwing", instance="a"}', value: 1}

  - name: a certificate of 30 days has 7 left, and another is due with 10
    interval: 1m
    input_series:
      - {series: 'waxwing_tls_certificate_expiry_seconds{job="waxwing", instance="a"}', values: 604800x5}
      - {series: 'waxwing_tls_certificate_lifetime_seconds{job="waxwing", instance="a"}', values: 2592000x5}
      - {series: 'waxwing_tls_certificate_expiry_seconds{job="waxwing", instance="b"}', values: 864000x5}
      - {series: 'waxwing_tls_certificate_lifetime_seconds{job="waxwing", instance="b"}', values: 2592000x5}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="WaxwingCertificateNotRenewed", job="waxwing", instance="a"}', value: 1}

  - name: a certificate of a year has 29 days left, and another 60
    interval: 1m
    input_series:
      - {series: 'waxwing_tls_certificate_expiry_seconds{job="waxwing", instance="a"}', values: 2505600x5}
      - {series: 'waxwing_tls_certificate_lifetime_seconds{job="waxwing", instance="a"}', values: 31536000x5}
      - {series: 'waxwing_tls_certificate_expiry_seconds{job="waxwing", instance="b"}', values: 5184000x5}
      - {series: 'waxwing_tls_certificate_lifetime_seconds{job="waxwing", instance="b"}', values: 31536000x5}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="WaxwingCertificateNotRenewed", job="waxwing", instance="a"}', value: 1}

  - name: files cannot be loaded; a failure between the two files of a renewal does not count
    interval: 1m
    input_series:
      - {series: 'waxwing_tls_reloads_total{job="waxwing", instance="a", result="failed"}', values: 0+1x12}
      - {series: 'waxwing_tls_reloads_total{job="waxwing", instance="b", result="failed"}', values: 0 1x11}
      - {series: 'waxwing_tls_reloads_total{job="waxwing", instance="a", result="ok"}', values: 1x12}
      - {series: 'waxwing_tls_reloads_total{job="waxwing", instance="b", result="ok"}', values: 1+1x12}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="WaxwingCertificateReloadFailing", job="waxwing", instance="a"}', value: 1}

  - name: nothing renews a certificate, and a reload has failed; the restart of an issuing node does not count
    interval: 1m
    input_series:
      - {series: 'waxwing_certificate_renewal_failing{job="waxwing", instance="a"}', values: 1x20}
      - {series: 'waxwing_certificate_renewal_failing{job="waxwing", instance="b"}', values: 0x14 1x5}
      - {series: 'waxwing_reload_failing{job="waxwing", instance="a"}', values: 0x20}
      - {series: 'waxwing_reload_failing{job="waxwing", instance="b"}', values: 1x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 17m
        exp_samples:
          - {labels: '{alertname="WaxwingNothingRenewsCertificate", job="waxwing", instance="a"}', value: 1}
          - {labels: '{alertname="WaxwingReloadFailed", job="waxwing", instance="b"}', value: 1}

  - name: revocations cannot arrive
    interval: 1m
    input_series:
      - {series: 'waxwing_tls_crl_problems{job="waxwing", instance="a"}', values: 1x10}
      - {series: 'waxwing_tls_crl_problems{job="waxwing", instance="b"}', values: 0x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="WaxwingRevocationsCannotArrive", job="waxwing", instance="a"}', value: 1}

  - name: the keys of an OIDC issuer cannot arrive
    interval: 1m
    input_series:
      - {series: 'waxwing_oidc_problems{job="waxwing", instance="a"}', values: 1x10}
      - {series: 'waxwing_oidc_problems{job="waxwing", instance="b"}', values: 0x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="WaxwingOIDCKeysCannotArrive", job="waxwing", instance="a"}', value: 1}

  - name: audit lines are lost
    interval: 1m
    input_series:
      - {series: 'waxwing_audit_lines_total{job="waxwing", instance="a", result="lost"}', values: 0 0 1x5}
      - {series: 'waxwing_audit_lines_total{job="waxwing", instance="b", result="written"}', values: 0+9x7}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="WaxwingAuditLinesLost", job="waxwing", instance="a"}', value: 1}

  - name: a limit is nearly used up; a short peak does not count
    interval: 1m
    input_series:
      - {series: 'waxwing_limit_used_ratio{job="waxwing", instance="a", limit="topics"}', values: 0.9x10}
      - {series: 'waxwing_limit_used_ratio{job="waxwing", instance="b", limit="topics"}', values: 0.9x10}
      - {series: 'waxwing_limit_used_ratio{job="waxwing", instance="a", limit="groups"}', values: 0.5x4 0.9x5}
    promql_expr_test:
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="WaxwingLimitNear", job="waxwing", limit="topics"}', value: 1}

  - name: the first refusal counts, and back-pressure does not
    interval: 1m
    input_series:
      - {series: 'waxwing_limit_reached_total{job="waxwing", limit="topics"}', values: 0 0 1x20}
      - {series: 'waxwing_limit_reached_total{job="waxwing", limit="in_flight_bytes"}', values: 0+9x22}
      - {series: 'waxwing_limit_reached_total{job="waxwing", limit="publish_quota"}', values: 0+9x22}
    promql_expr_test:
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="WaxwingLimitReached", job="waxwing", limit="topics"}', value: 1}
      - expr: *firing
        eval_time: 20m
        exp_samples: []

  - name: the leader forgets transactional ids, and then has room again
    interval: 1m
    input_series:
      - {series: 'waxwing_transactional_ids_forgotten_total{job="waxwing", instance="a"}', values: 0 0 3x25}
      - {series: 'waxwing_transactional_ids_forgotten_total{job="waxwing", instance="b"}', values: 7x27}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="WaxwingTransactionalIDsForgotten", job="waxwing"}', value: 1}
      - expr: *firing
        eval_time: 25m
        exp_samples: []

  - name: a group is stuck, and all nodes report it
    interval: 1m
    input_series:
      - {series: 'waxwing_group_lag_seconds{job="waxwing", instance="a", group="stuck"}', values: 0+60x25}
      - {series: 'waxwing_group_lag_seconds{job="waxwing", instance="b", group="stuck"}', values: 0+60x25}
      - {series: 'waxwing_group_lag_seconds{job="waxwing", instance="a", group="busy"}', values: 30x25}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples: []
      - expr: *firing
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="WaxwingGroupLagging", job="waxwing", group="stuck"}', value: 1}

  - name: a queue stays nearly full; a burst does not count
    interval: 1m
    input_series:
      - {series: 'waxwing_queue_full_ratio{job="waxwing", instance="a", topic="full"}', values: 0.9x7}
      - {series: 'waxwing_queue_full_ratio{job="waxwing", instance="b", topic="full"}', values: 0.9x7}
      - {series: 'waxwing_queue_full_ratio{job="waxwing", instance="a", topic="burst"}', values: 0x3 1x3}
      - {series: 'waxwing_queue_full_ratio{job="waxwing", instance="a", topic="busy"}', values: 0.8x7}
    promql_expr_test:
      - expr: *firing
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="WaxwingQueueNearlyFull", job="waxwing"}', value: 1}

  - name: groups have health issues; a short one does not count, and a missed scrape does no harm
    interval: 1m
    input_series:
      - {series: 'waxwing_group_trouble{job="waxwing", group="g0", trouble="losing jobs"}', values: 1x7}
      - {series: 'waxwing_group_trouble{job="waxwing", group="g1", trouble="failing"}', values: 1x7}
      - {series: 'waxwing_group_trouble{job="waxwing", group="g2", trouble="stalled"}', values: 1x2 stale 1x3}
      - {series: 'waxwing_group_trouble{job="waxwing", group="g3", trouble="without a worker"}', values: 1x7}
      - {series: 'waxwing_group_trouble{job="waxwing", group="g4", trouble="cannot write dead letters"}', values: 1x7}
      - {series: 'waxwing_group_trouble{job="waxwing", group="g5", trouble="dead jobs"}', values: 1x7}
      - {series: 'waxwing_group_trouble{job="waxwing", group="short", trouble="failing"}', values: 0x3 1x3}
      - {series: 'waxwing_group_trouble{job="waxwing", group="well", trouble="dead jobs"}', values: 0x7}
      - {series: 'waxwing_group_lost_records_total{job="waxwing", group="kafka"}', values: 0x2 9 0x3}
      - {series: 'waxwing_group_lost_records_total{job="waxwing", group="well"}', values: 9x7}
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="WaxwingGroupLosingJobs", job="waxwing", group="g0"}', value: 1}
          - {labels: '{alertname="WaxwingGroupLosingJobs", job="waxwing", group="kafka"}', value: 1}
          - {labels: '{alertname="WaxwingGroupFailing", job="waxwing", group="g1"}', value: 1}
          - {labels: '{alertname="WaxwingGroupStalled", job="waxwing", group="g2"}', value: 1}
          - {labels: '{alertname="WaxwingGroupWithoutWorker", job="waxwing", group="g3"}', value: 1}
          - {labels: '{alertname="WaxwingGroupCannotWriteDeadLetters", job="waxwing", group="g4"}', value: 1}
          - {labels: '{alertname="WaxwingGroupDeadJobs", job="waxwing", group="g5"}', value: 1}
