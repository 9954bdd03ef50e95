package accept

import (
	"errors"
	"log/slog"
	"net"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// scriptedListener returns the given results, one for each Accept.
type scriptedListener struct {
	net.Listener
	results []error
}

func (l *scriptedListener) Accept() (net.Conn, error) {
	err := l.results[0]
	l.results = l.results[1:]
	return nil, err
}

func TestLoopOutlastsShortage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shortage := &net.OpError{Op: "accept", Err: syscall.EMFILE}
		l := &scriptedListener{results: []error{nil, shortage, shortage, nil, net.ErrClosed}}
		admitted, began := 0, time.Now()
		err := Loop(t.Context(), l, slog.New(slog.DiscardHandler), func(net.Conn) { admitted++ })
		if !errors.Is(err, net.ErrClosed) || admitted != 2 || time.Since(began) != 2*retryPause {
			t.Errorf("%v after %d connections and %v", err, admitted, time.Since(began))
		}
	})
}
