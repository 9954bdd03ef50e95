package browsertest

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"github.com/waxwing-mq/waxwing/test/harness/clienttest"
	"github.com/waxwing-mq/waxwing/test/harness/pagetest"
)

// slowLink relays connections to a node with a round trip of 100 ms. While frozen is locked, it relays nothing.
type slowLink struct {
	address string
	frozen  sync.RWMutex
}

func newSlowLink(t *testing.T, node string) *slowLink {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	clienttest.Check(t, err)
	t.Cleanup(func() { listener.Close() })

	l := &slowLink{address: listener.Addr().String()}
	go func() {
		for near, err := listener.Accept(); err == nil; near, err = listener.Accept() {
			far, err := net.Dial("tcp", node)
			if err != nil {
				near.Close()
				continue
			}
			go l.relay(near, far)
			go l.relay(far, near)
		}
	}()
	return l
}

func (l *slowLink) relay(from, to net.Conn) {
	defer to.Close()
	buf := make([]byte, 256<<10)
	for {
		n, err := from.Read(buf)
		if err != nil {
			return
		}

		time.Sleep(50 * time.Millisecond)
		l.frozen.RLock()
		_, err = to.Write(buf[:n])
		l.frozen.RUnlock()
		if err != nil {
			return
		}
	}
}

// newBrowserWithCertificate starts a Chromium that has a client's certificate, and trusts the cluster's root.
func newBrowserWithCertificate(t *testing.T, s *pagetest.Site, name string) *browser {
	if _, err := exec.LookPath("certutil"); err != nil {
		t.Skip("this test needs the Debian package libnss3-tools")
	}

	// Chromium's children may still write while it ends, which would fail the cleanup of t.TempDir.
	home, err := os.MkdirTemp("", "chromium-home") //nolint:usetesting // see above
	clienttest.Check(t, err)
	t.Cleanup(func() { os.RemoveAll(home) })

	files := s.PKI.ClientFiles(name)
	setup := exec.CommandContext(t.Context(), "sh", "-ec", `
		mkdir -p .pki/nssdb profile/Default
		openssl pkcs12 -export -in "$1" -inkey "$2" -out me.p12 -passout pass:secret
		certutil -d sql:.pki/nssdb -N --empty-password
		certutil -d sql:.pki/nssdb -A -t C,, -n root -i "$3"
		pk12util -d sql:.pki/nssdb -i me.p12 -W secret

		# Without this preference, Chromium waits for a person to choose the certificate.
		echo '{"profile": {"content_settings": {"exceptions":
			{"auto_select_certificate": {"*,*": {"setting": {"filters": [{}]}}}}}}}' > profile/Default/Preferences`,
		"sh", files.Cert, files.Key, files.CA)
	setup.Dir = home
	if output, err := setup.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}

	return newBrowser(t, chromedp.Env("HOME="+home), chromedp.UserDataDir(filepath.Join(home, "profile")))
}
