// Package clients tests the Kafka listener with clients that others wrote. It is a module of its own, so that none of
// them becomes a dependency of Waxwing.
//
// This package is not part of the stable API, and may change in any release.
package clients
