package e2e

import (
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

func TestUI(t *testing.T) {
	suite.Need(t, suite.Full)
	t.Parallel()
	d := newCommandLine(t)
	broker, _ := d.dev()
	if out, code := d.run("ui", "--https", "127.0.0.1:1"); code != cmdtest.ExitConnect ||
		!strings.Contains(out, "--https") {
		t.Errorf("without a broker: exit code %d: %s", code, out)
	}

	clientPort := netip.MustParseAddrPort(broker.Ready.HTTPS).Port() - 2 // as with 7420 and 7422
	ui := d.command(d.program, "ui", "-s", fmt.Sprint("127.0.0.1:", clientPort))
	out, err := ui.StdoutPipe()
	if err == nil {
		err = ui.Start()
	}

	var address string
	if err == nil {
		_, err = fmt.Fscanln(out, &address)
	}
	if err != nil {
		t.Fatal(err)
	}

	answer, err := http.Get(address)
	if err != nil {
		t.Fatal(err)
	}
	defer answer.Body.Close()

	if page, _ := io.ReadAll(answer.Body); !strings.Contains(string(page), "client/me") {
		t.Errorf("%s: %s", answer.Status, page)
	}

	ui.Process.Signal(os.Interrupt)
	if err := ui.Wait(); err != nil {
		t.Errorf("after ^C: %v", err)
	}
}
