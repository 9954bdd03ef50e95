package e2e

import (
	"testing"

	"github.com/waxwing-mq/waxwing/cmd/cmdtest"
	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// TestCertificatePage follows docs/operations/certificates.md: a company CA with an intermediate, certificates with DNS
// names only and with a common name only, and a message from one to the other.
func TestCertificatePage(t *testing.T) {
	suite.Need(t, suite.Full)
	const page = "docs/operations/certificates.md"
	w := withCompanyCA(t, "n1", "")
	w.write("waxwing.yaml", w.filled(blockWith(t, page, "trust_domain:").text))
	w.write("policy.yaml", blockWith(t, page, "bindings:").text)

	for _, block := range blocksOf(t, page) {
		if block.excused || block == blockWith(t, page, "openssl req") {
			continue
		}
		for _, line := range block.script() {
			w.step(line)
		}
	}

	out, code := w.finish(w.command(w.program, "healthcheck", "-c", "waxwing.yaml", "--listen-https",
		w.broker.Ready.HTTPS))
	if code != cmdtest.ExitOK {
		t.Errorf("healthcheck: %d, %s", code, out)
	}
}
