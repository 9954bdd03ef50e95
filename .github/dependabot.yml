version: 2
updates:
  - package-ecosystem: gomod
    directories: ["/", "/**/*"]
    schedule: { interval: weekly }
    groups:
      go: # The nested modules must follow the main one, so they change in one pull request.
        patterns: ["*"]
        # Each of these gets a pull request of its own, because its upgrade repeats the fault tests.
        exclude-patterns: ["github.com/dgraph-io/badger*", "github.com/hashicorp/raft*"]
  - package-ecosystem: pip
    directories: [/client/python, /bench/peers/libraries, /test/kafkaclients/driver/python]
    schedule: { interval: weekly }
    groups:
      python: { patterns: ["*"] }
  - package-ecosystem: npm
    directories: [/client/typescript, /docs/site, /bench/peers/libraries, /test/kafkaclients/driver/node,
      /test/kafkaclients/driver/platformatic, /test/tlslibraries/testdata]
    schedule: { interval: weekly }
    groups:
      node: { patterns: ["*"] }
  - package-ecosystem: maven
    directories:
      - /bench/peers/libraries/java
      - /client/java
      - /contrib/kafka-java
      - /examples/java
      - /test/harness/apachekafka
      - /test/kafkaclients/driver/java
      - /test/kafkaclients/programs/testdata/*
    schedule: { interval: weekly }
    groups:
      java: { patterns: ["*"] }
  - package-ecosystem: cargo
    directory: /examples/rust
    schedule: { interval: weekly }
    groups:
      rust: { patterns: ["*"] }
  - package-ecosystem: docker # A new Go is proposed here. A test then names the other places that pin it.
    directory: /deploy/docker
    schedule: { interval: weekly }
  - package-ecosystem: github-actions
    directory: /
    schedule: { interval: weekly }
