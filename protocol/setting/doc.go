// Package setting declares the settings of topics and groups, in the tables Topic and Group. Defaults and limits, the
// form in commands and checkpoints, flags, the bodies of the HTTPS API, its OpenAPI document, auto_create rules and
// Kafka's configs all follow from a row. CONTRIBUTING.md shows how to add one.
//
// The state machine uses the tables, so a row never changes once it is released: replicas must agree on results.
//
// This package is not part of the stable API, and may change in any release.
package setting
