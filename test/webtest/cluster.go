// Package webtest runs whole nodes with HTTPS for tests. Its clients check every response against the OpenAPI
// document.
package webtest

import (
	"testing"

	"github.com/waxwing-mq/waxwing/test/nodetest"
)

// Options change a cluster.
type Options = nodetest.Options

// Cluster is one node or several in this process.
type Cluster struct {
	*nodetest.Cluster
	t testing.TB
}

// Start starts the nodes and waits until they serve clients. They stop when the test ends.
func Start(t testing.TB, o Options) *Cluster {
	t.Helper()
	return &Cluster{nodetest.Start(t, o), t}
}

// URL is where a node serves HTTPS.
func (c *Cluster) URL(i int) string { return "https://" + c.Nodes[i].HTTPSAddr() }
