bindings:
  - identity: spiffe://example.org/client/orders
    allow:
      - {verbs: [publish, subscribe, manage], topics: ["orders.>"]}
      - {verbs: [consume], topics: ["orders.>"], groups: ["orders.>"]}
      - {verbs: [admin, observe, backup]}
  - {identity: spiffe://example.org/client/laptop, allow: [{verbs: [observe]}]}
auto_create:
  - {topics: "orders.>"}
