# The policy. After an edit, reload the service, or run `waxwing policy apply -f FILE`.
bindings:
  - identity: spiffe://example.org/client/admin
    allow:
      - {verbs: [publish, subscribe, consume, manage, describe], topics: [">"], groups: [">"]}
      - {verbs: [observe, admin, backup]}
      - {verbs: [issue], identities: ["spiffe://example.org/client/*", "spiffe://example.org/broker/*"]}
