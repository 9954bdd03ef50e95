package web_test

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/waxwing-mq/waxwing/broker/internal/web/api"
	"github.com/waxwing-mq/waxwing/test/harness/brokertest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
	"github.com/waxwing-mq/waxwing/test/harness/webtest"
)

// nginxConfig only says where files and the broker are. Buffering and timeouts have their defaults.
const nginxConfig = `daemon off; pid pid; events {}
http {
  access_log off;
  client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
  server {
    listen %s;
    location / {
      proxy_pass https://%s;
      proxy_ssl_protocols TLSv1.3;
      proxy_ssl_certificate "%s";
      proxy_ssl_certificate_key "%s";
    }
  }
}`

// startNginx returns the URL of a proxy for a node. nginx inherits a socket that listens already.
func startNginx(t *testing.T, program string, n *brokertest.Node) string {
	l, err := net.ListenTCP("tcp4", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	socket, err := l.File()
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()

	dir, files := t.TempDir(), n.PKI.ClientFiles("nginx")
	config := fmt.Appendf(nil, nginxConfig, l.Addr(), n.HTTPSAddr(), files.Cert, files.Key)
	if err := os.WriteFile(filepath.Join(dir, "nginx.conf"), config, 0o600); err != nil {
		t.Fatal(err)
	}

	nginx := exec.CommandContext(t.Context(), program, "-p", dir, "-c", "nginx.conf", "-e", "stderr")
	nginx.Env, nginx.ExtraFiles, nginx.Stderr = []string{"NGINX=3;"}, []*os.File{socket}, t.Output()
	nginx.Cancel = func() error { return nginx.Process.Signal(syscall.SIGTERM) } // so that it ends its worker
	if err := nginx.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { nginx.Wait() })
	return "http://" + l.Addr().String()
}

// TestEventStreamPassesNginx gets each record while the stream is open. A proxy that buffers would show nothing before
// the stream ends, after a minute without a record.
func TestEventStreamPassesNginx(t *testing.T) {
	suite.Need(t, suite.Full)
	program, err := exec.LookPath("/usr/sbin/nginx")
	if err != nil {
		t.Skip("this test needs the Debian package nginx")
	}

	n := brokertest.Start(t, brokertest.Options{AllPorts: true})
	direct := webtest.Dial(t, n, "app")
	direct.Do("PUT", "/v1/topics/t", "").Want(200)
	proxied := direct.For(t)
	proxied.URL, proxied.HTTP = startNginx(t, program, n), &http.Client{}
	events := bufio.NewScanner(proxied.Open("GET", pathOf("t")+"?wait=1m", "", "Accept", api.MediaEvents).Body)
	nextEvent(events) // the position

	for _, body := range []string{"first", "second"} {
		direct.Do("POST", pathOf("t"), body).Want(200)
		e := nextEvent(events)
		for e["id"] != "" && e["data"] == "" { // the position again, on a slow machine
			e = nextEvent(events)
		}
		if !strings.Contains(e["data"], `"body":"`+body+`"`) {
			t.Fatalf("got the event %v, want the record %q", e, body)
		}
	}
}
