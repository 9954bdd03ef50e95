# The policy of the first start. Change it later with `waxwing policy apply -f FILE`.
bindings:
  - identity: spiffe://example.org/client/admin
    allow:
      - {verbs: [publish, subscribe, consume, manage, describe], topics: [">"], groups: [">"]}
      - {verbs: [observe, admin, backup]}
      - {verbs: [issue], identities: ["spiffe://example.org/client/*", "spiffe://example.org/broker/*"]}
