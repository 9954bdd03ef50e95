# Policy of the compose example: every client of its CA may do everything. Start your own from docs/guides/policy.md.
roles:
  everything:
    allow:
      - verbs: [publish, subscribe, consume, manage, describe, import]
        topics: [">"]
        groups: [">"]
      - verbs: [observe, admin, backup]
bindings:
  - identity: "spiffe://compose.example/client/{name}"
    roles: [everything]
auto_create:
  - topics: ">"
