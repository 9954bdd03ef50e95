package driver

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"os"
	"time"
)

// FranzDialer is the default dialer of franz-go, but reports a handshake that takes too long as a failure to dial.
// Otherwise a transactional producer keeps a frozen coordinator for minutes, with Apache Kafka too.
func FranzDialer(config *tls.Config) func(context.Context, string, string) (net.Conn, error) {
	dialer := tls.Dialer{NetDialer: &net.Dialer{Timeout: 10 * time.Second}, Config: config}
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dialer.DialContext(ctx, network, address)
		if errors.Is(err, context.DeadlineExceeded) {
			err = &net.OpError{Op: "dial", Net: network, Err: os.ErrDeadlineExceeded}
		}
		return conn, err
	}
}
