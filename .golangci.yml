# `make lint-go` applies these rules to new Go code in all modules. docs/internals/tests.md explains the setup.
version: "2"

run:
  allow-parallel-runners: true

issues:
  max-issues-per-linter: 0
  max-same-issues: 0

formatters:
  enable: [gofmt]
  settings:
    gofmt:
      simplify: false

linters:
  default: standard # errcheck, govet, ineffassign, staticcheck and unused
  enable: [depguard, forbidigo, lll, modernize, revive]

  settings:
    lll:
      line-length: 120
      tab-width: 1

    revive:
      rules:
        - name: package-naming
          arguments:
            - skip-top-level-check: true
              skip-collision-with-common-std: true
              user-defined-bad-names: [util, utils, common, helper, helpers, types, models, misc, shared]

    # The exclusions at the end of this file name the packages that may use each of these.
    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^os\.Exit$
          msg: return an error; only a program's main function exits
        - pattern: ^log\.Fatal(f|ln)?$
          msg: return an error
        - pattern: ^x509\.Parse(Certificates?|(PKCS1|PKCS8|EC)PrivateKey)$|^tls\.(Load)?X509KeyPair$
          msg: package identity parses certificates and keys
        - pattern: ^http\.(Server|ListenAndServe|Serve|NewServeMux)$
          msg: package web serves HTTP
        - pattern: ^(syscall|unix)\.Flock$
          msg: use internal/filelock
        - pattern: ^time\.Sleep$
          msg: use internal/tick, which a context can cancel
        - pattern: ^time\.ParseDuration$
          msg: use internal/units, so that 1d means the same everywhere
        - pattern: ^node\.Start$|^launch\.(Start|Spawn)$
          msg: tests start brokers through test/harness/brokertest or processtest
        - pattern: ^(state\.(Machine|View)|tier\.Log|session\.(Caller|CallerOf|Node)|broker\.Session)$
          msg: a front end must use session.Access
        - pattern: \.(Authority|Connect)$
          msg: a front end must use session.Access

    depguard:
      rules:
        # The HTTPS and Kafka front ends only translate messages. They must not reach the replica, store or policy.
        front-end:
          list-mode: lax
          files:
            - ${config-path}/broker/internal/web/**
            - ${config-path}/broker/internal/kafka/**
            - "!${config-path}/broker/internal/kafka/{kafkasession,kafkagroup,readreplica}/**"
          deny:
            - pkg: github.com/waxwing-mq/waxwing/cluster
            - pkg: github.com/waxwing-mq/waxwing/storage
            - pkg: github.com/waxwing-mq/waxwing/broker/internal/authz
            - pkg: github.com/waxwing-mq/waxwing/broker/internal/group
          allow: # for their types and errors
            - github.com/waxwing-mq/waxwing/cluster/state
            - github.com/waxwing-mq/waxwing/cluster/tier$

        # Each remaining rule denies a dependency everywhere except in its owners, which are listed with "!".
        cli:
          deny:
            - pkg: github.com/spf13/cobra
            - pkg: github.com/spf13/pflag
            - pkg: github.com/KimMachineGun/automemlimit
          files:
            - "!${config-path}/cmd/waxwing/**"
            - "!${config-path}/cmd/internal/**"
        yaml:
          deny:
            - pkg: go.yaml.in/yaml
          files:
            - "!${config-path}/cmd/waxwing/**"
            - "!${config-path}/cmd/internal/**"
            - "!${config-path}/identity/policy/**"
            - "!${config-path}/internal/yamlfile/**"
        histogram:
          deny:
            - pkg: github.com/HdrHistogram/hdrhistogram-go
          files:
            - "!${config-path}/bench/*.go"
        promhttp:
          deny:
            - pkg: github.com/prometheus/client_golang/prometheus/promhttp
          files:
            - "!${config-path}/broker/internal/web/**"
        raft:
          deny:
            - pkg: github.com/hashicorp/raft$
            - pkg: github.com/hashicorp/raft/
          files:
            - "!${config-path}/cluster/*.go"
            - "!${config-path}/cluster/internal/**"
            - "!${config-path}/cluster/datadir/**"
            - "!${config-path}/cluster/recovery/**"
        raft-wal:
          deny:
            - pkg: github.com/hashicorp/raft-wal
          files:
            - "!${config-path}/cluster/*.go"
            - "!${config-path}/cluster/internal/**"
        roaring:
          deny:
            - pkg: github.com/RoaringBitmap/roaring
          files:
            - "!${config-path}/cluster/state/**"
        age:
          deny:
            - pkg: filippo.io/age
          files:
            - "!${config-path}/cluster/archive/**"
        badger:
          deny:
            - pkg: github.com/dgraph-io/badger
          files:
            - "!${config-path}/storage/*.go"
            - "!${config-path}/storage/internal/**"
        spiffe:
          deny:
            - pkg: github.com/spiffe/go-spiffe
          files:
            - "!${config-path}/identity/*.go"
            - "!${config-path}/identity/ca/**"
            - "!${config-path}/identity/workload/**"
        workload-api:
          deny:
            - pkg: github.com/spiffe/go-spiffe/v2/workloadapi
            - pkg: google.golang.org/grpc
          files:
            - "!${config-path}/identity/workload/**"
        jose:
          deny:
            - pkg: github.com/go-jose/go-jose
          files:
            - "!${config-path}/identity/oidc/**"
        msgpack:
          deny:
            - pkg: github.com/vmihailenco/msgpack
          files:
            - "!${config-path}/internal/codec/**"
        compress:
          deny:
            - pkg: github.com/klauspost/compress
          files:
            - "!${config-path}/protocol/batch/**"
            - "!${config-path}/broker/internal/kafka/**"
            - "!${config-path}/broker/internal/web/**"
        minio:
          deny:
            - pkg: github.com/minio/minio-go
            - pkg: gopkg.in/ini.v1
          files:
            - "!${config-path}/storage/bucket/**"
        lz4:
          deny:
            - pkg: github.com/pierrec/lz4
          files:
            - "!${config-path}/protocol/batch/kafkacodec/**"
            - "!${config-path}/broker/internal/kafka/**"
        franz-go:
          deny:
            - pkg: github.com/twmb/franz-go
          files:
            - "!${config-path}/broker/internal/kafka/**"
            - "!${config-path}/broker/kafkaprobe/**"
        fsnotify:
          deny:
            - pkg: github.com/fsnotify/fsnotify
          files:
            - "!${config-path}/identity/*.go"
            - "!${config-path}/identity/ca/**"
            - "!${config-path}/cmd/waxwing/**"
            - "!${config-path}/cmd/internal/**"
        porcupine:
          deny:
            - pkg: github.com/anishathalye/porcupine
          files:
            - "!${config-path}/test/harness/history/**"
        x509:
          deny:
            - pkg: crypto/x509
          files:
            - "!${config-path}/identity/*.go"
            - "!${config-path}/identity/ca/**"
            - "!${config-path}/identity/renew/**"
            - "!${config-path}/cmd/waxwing/**"
            - "!${config-path}/cmd/internal/**"
            - "!${config-path}/cmd/uiproxy/**"
            - "!${config-path}/bench/*.go"
            - "!${config-path}/bench/tlsbench/**"
            - "!${config-path}/client/*.go"
            - "!${config-path}/client/admin/**"
            - "!${config-path}/client/internal/**"
            - "!${config-path}/broker/*.go"
            - "!${config-path}/broker/internal/**"
            - "!${config-path}/broker/node/**"
            - "!${config-path}/internal/publicroots/**"

    errcheck:
      # To ignore any other error, assign it to _ and say why.
      exclude-functions:
        # A command detects failed writes to standard output when it exits.
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
        - io.WriteString

        # Closing loses no data: important files are synced first, and that error is checked.
        - (io.Closer).Close
        - (net.Conn).Close
        - (net.Listener).Close
        - (*os.File).Close
        - (*crypto/tls.Conn).Close
        - (*crypto/tls.Conn).CloseWrite
        - (*net/http.Server).Close
        - (*github.com/fsnotify/fsnotify.Watcher).Close
        - (github.com/hashicorp/raft.AppendPipeline).Close
        - (*github.com/spiffe/go-spiffe/v2/workloadapi.Client).Close
        - (*github.com/waxwing-mq/waxwing/broker/internal/web.conn).Close
        - (*github.com/waxwing-mq/waxwing/broker/internal/web.tlsListener).Close
        - (*github.com/waxwing-mq/waxwing/client.Client).Close
        - (*github.com/waxwing-mq/waxwing/client.Consumer).Close
        - (*github.com/waxwing-mq/waxwing/client.Subscription).Close
        - (*github.com/waxwing-mq/waxwing/client.Table).Close
        - (*github.com/waxwing-mq/waxwing/cluster/datadir.Dir).Close
        - (*github.com/waxwing-mq/waxwing/cluster/internal/raftlog.Log).Close
        - (*github.com/waxwing-mq/waxwing/cluster/peer.Conn).Close
        - (*github.com/waxwing-mq/waxwing/cluster/recovery.StoppedEntry).Close
        - github.com/waxwing-mq/waxwing/internal/filelock.Close
        - syscall.Close
        - syscall.Shutdown

        # These fail on a broken connection, which the next read or write reports.
        - (net.Conn).SetDeadline
        - (net.Conn).SetReadDeadline
        - (net.Conn).SetWriteDeadline
        - (*crypto/tls.Conn).SetDeadline
        - (*crypto/tls.Conn).SetReadDeadline
        - (*crypto/tls.Conn).SetWriteDeadline
        - (*net.TCPConn).SetKeepAliveConfig
        - (*net/http.ResponseController).SetReadDeadline
        - (syscall.RawConn).Control
        - (*github.com/waxwing-mq/waxwing/broker/internal/web.timedWriter).FlushError

        # Final writes to a peer or stream that may already be gone.
        - (net.Conn).Write
        - (*crypto/tls.Conn).Write
        - (*github.com/waxwing-mq/waxwing/broker/internal/mux.Session).Send
        - (*github.com/waxwing-mq/waxwing/broker/internal/session.Caller).CloseStream
        - (*github.com/waxwing-mq/waxwing/broker/internal/session.Caller).Credit

        # The response is correct even if catching up with the leader fails.
        - (*github.com/waxwing-mq/waxwing/broker/internal/kafka/admin.lookup).catchUp
        - (*github.com/waxwing-mq/waxwing/broker/internal/session.Access).After

        # Cleanup of temporary files and uploads.
        - os.Remove
        - github.com/waxwing-mq/waxwing/internal/safefile.Remove
        - os.RemoveAll
        - os.Unsetenv
        - (github.com/minio/minio-go/v7.Core).AbortMultipartUpload

        # These write into a buffer.
        - (*compress/flate.Writer).Close
        - (*compress/flate.Writer).Write

  exclusions:
    rules:
      # Tests may use any dependency as an oracle, and any forbidden call except those that start a broker.
      - path: &tests _test\.go$|test/[^/]+$
        linters: [depguard]
      - path: *tests
        linters: [forbidigo]
        text: use of `(os|log|x509|tls|http|syscall|unix|time)\.|session\.Access
      - path-except: *tests
        text: tests start brokers through
        linters: [forbidigo]
      - path: ^(test/harness/(brokertest|processtest)/|waxwingtest/|bench/launch/|client/main_test\.go$)
        text: tests start brokers through
        linters: [forbidigo]

      # An error from deferred cleanup does not change a test's verdict.
      - path: _test\.go$|^test/
        linters: [errcheck]
        text: Close` is not checked

      # Nested modules are not part of the broker, and have their own dependencies.
      - path: ^(contrib|deploy|bench/peers|test/(browsertest|compat|kafkaclients|kubernetes|openapiclient|s3|soak))/
        linters: [depguard, forbidigo]
      - path: ^examples/bridge/
        linters: [depguard]

      # The owners of the forbidden calls.
      - path: ^(cmd/(waxwing|internal)|examples|test/harness/(powercut/cmd|report|sleepers))/
        text: use of `os\.Exit`
        linters: [forbidigo]
      - path: ^identity/(ca/)?[^/]+$
        text: package identity parses
        linters: [forbidigo]
      - path: ^cmd/internal/tlstrace/
        text: use of `x509\.ParseCertificate`
        linters: [forbidigo]
      - path: ^broker/internal/web/
        text: package web serves HTTP
        linters: [forbidigo]
      - path: ^cmd/uiproxy/
        text: use of `http\.Server`
        linters: [forbidigo]
      - path: ^internal/filelock/
        text: use of `syscall\.Flock`
        linters: [forbidigo]
      - path: ^internal/units/
        text: use of `time\.ParseDuration`
        linters: [forbidigo]
      - path-except: ^broker/internal/(web|kafka)/
        text: a front end must use
        linters: [forbidigo]
      - path: ^broker/internal/kafka/(kafkasession|kafkagroup|readreplica)/
        text: a front end must use
        linters: [forbidigo]
