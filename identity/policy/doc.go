// Package policy decides whether a principal may use a verb on a resource, and reports which rule decides.
//
// A policy is one YAML document (docs/guides/policy.md). Compile accepts it completely or not at all, and reports every
// error with its line.
//
// Invariants:
//   - Default deny: an action is denied unless a rule allows it. An empty or missing document denies everything.
//   - Deny rules override allow rules, regardless of order, role and binding.
//   - A pattern (a wildcard subscription) is allowed only if the allow rules together cover every name that it matches.
//     If a deny rule matches some of these names, each name is decided at delivery.
//   - Text captured from an identity never becomes a wildcard or a second segment.
//   - Decide does not allocate, and its cost depends on the segments of the name, not on the number of rules.
//
// A Policy never changes; a new document is a new Policy. Policies and Subjects are safe for concurrent use.
//
// The package does not replicate or store documents, and knows neither topics nor certificates: a principal is text
// that package identity has verified.
//
// This package is not part of the stable API, and may change in any release.
package policy
