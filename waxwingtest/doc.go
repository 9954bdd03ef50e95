// Package waxwingtest gives a Go test a real broker in its own process: mutual TLS, policy, replication log and
// disk are those of production. Nothing is mocked, and nothing is left behind.
//
//	func TestOrders(t *testing.T) {
//		broker := waxwingtest.New(t)
//		c := broker.Client(t, "orders")
//		if _, err := c.Publish(t.Context(), "orders.eu", client.Record{Body: []byte("1 book")}); err != nil {
//			t.Fatal(err)
//		}
//	}
//
// Examples and TestMain have no t. They call Start and Broker.Close.
//
// Most of a start is waiting for the disk: about 50 fsyncs. With TMPDIR in memory, for example TMPDIR=/dev/shm, tests
// run faster. Each broker needs 120 MiB there.
//
// Other modules add the dependency on a clone with
//
//	go mod edit -replace github.com/waxwing-mq/waxwing=PATH/TO/CLONE && go mod tidy
//
// and import github.com/waxwing-mq/waxwing/waxwingtest in their _test.go files only, so that no broker becomes part of
// their program. Code under test that dials for itself gets client.Options from Broker.ClientOptions.
package waxwingtest
