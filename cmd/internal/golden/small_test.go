package golden

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/client/clientconfig"
	"github.com/waxwing-mq/waxwing/cluster/datadir"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/cmd/internal/config"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/protocol"
	"github.com/waxwing-mq/waxwing/test/harness/golden"
)

// writeFrames takes one frame of each kind from the test vectors, which go on changing.
func writeFrames(t *testing.T, to string) {
	var vectors []struct{ Name, Frame string }
	check(json.Unmarshal(read(filepath.Join(golden.Root(t), "protocol/testdata/frames.json")), &vectors))
	var text []byte
	for _, v := range vectors {
		if name, ok := strings.CutSuffix(v.Name, " typical"); ok {
			text = fmt.Appendln(text, name, v.Frame)
		}
	}
	save(to, "frames.log", text)
}

// checkFrames: each frame can be read, and written again with at least what it had.
func checkFrames(t *testing.T, file string) {
	seen := map[protocol.Kind]bool{}
	for line := range strings.Lines(string(read(file))) {
		fields := strings.Fields(line)
		body := must(hex.DecodeString(fields[1]))[4:]
		id, m, err := protocol.Decode(bytes.Clone(body))
		if err != nil || m.Kind().String() != fields[0] {
			t.Fatalf("%s is read as %T: %v", fields[0], m, err)
		}
		seen[m.Kind()] = true
		compare(t, fields[0], frameTree(body), frameTree(protocol.AppendFrame(nil, m, id)[4:]))
	}

	for _, k := range protocol.Kinds() {
		if !seen[k] && !isReleased(t, filepath.Dir(file)) { // a new kind needs no new version of the protocol
			t.Errorf("the set has no frame %s; write it again with -update", k)
		}
	}
}

var contexts = clientconfig.Contexts{Version: 1, Current: "a", Named: map[string]clientconfig.Entry{
	"a": {Servers: []string{"n1:7420"}, Cert: "c", Key: "k", CA: "r", ServerName: "n", TrustDomain: "d", KeyMode: "any",
		WorkloadAPI: "unix:///s"}}}

func writeSmallFiles(t *testing.T, to string) {
	save(to, "enrolment.token", fmt.Appendln(nil, enrolmentToken().Text()))
	save(to, "contexts.json", must(json.Marshal(contexts)))
	save(to, "node.yaml", exampleConfiguration())

	signer := seededPKI(t).Source("n1").Signer()
	fence := protocol.Fence{Old: "old", New: "new", Epoch: 2, Signer: signer.Bytes()}
	fence.Signature = must(signer.Sign(fence.Statement()))
	save(to, "fence.json", must(json.Marshal(fence)))

	d := must(datadir.LockOnly(to))
	check(d.SetPolicyReset(&datadir.PolicyReset{Document: dataKeys().NewCipher().SealFile([]byte(resetPolicy)),
		Replaces: new(uint64(7))}))
	check(d.SetRevocationReset(&revocationReset))
	check(d.Close())
	check(os.Remove(filepath.Join(to, datadir.LockFile)))
}

const resetPolicy = "version: 1\n"

var revocationReset = datadir.RevocationReset{SinceMs: 1, UntilMs: 2,
	Revoke: protocol.Revocation{Serial: "1f", Issuer: "CN=issuing", Reason: "stolen"}}

// folderWith returns a data folder that has nothing but a copy of the file.
func folderWith(t *testing.T, file string) *datadir.Dir {
	dir := t.TempDir()
	save(dir, filepath.Base(file), read(file))
	d := must(datadir.LockOnly(dir))
	t.Cleanup(func() { check(d.Close()) })
	return d
}

// checkPolicyReset: the node that finds a reset may run a later release than the command that has left it.
func checkPolicyReset(t *testing.T, file string) {
	got, err := folderWith(t, file).PolicyReset()
	if err != nil || got == nil || got.Replaces == nil || *got.Replaces != 7 {
		t.Fatalf("the reset is read as %+v: %v", got, err)
	}
	if document, _, err := dataKeys().OpenFile(got.Document); err != nil || string(document) != resetPolicy {
		t.Errorf("the policy is read as %q: %v", document, err)
	}
}

func checkRevocationReset(t *testing.T, file string) {
	if got, err := folderWith(t, file).RevocationReset(); err != nil || got == nil || *got != revocationReset {
		t.Errorf("the reset is read as %+v: %v", got, err)
	}
}

func checkToken(t *testing.T, file string) {
	if got, err := identity.ParseToken(string(read(file))); err != nil || got != enrolmentToken() {
		t.Errorf("the token is read as %x: %v", got, err)
	}
}

// checkFence: a cluster that was down for some releases can still be fenced.
func checkFence(t *testing.T, file string) {
	var fence protocol.Fence
	check(json.Unmarshal(read(file), &fence))
	signer, err := identity.ParseSigner(fence.Signer)
	if err != nil || !signer.Signed(fence.Statement(), fence.Signature) {
		t.Errorf("the signature is refused: %v", err)
	}
}

func checkContexts(t *testing.T, file string) {
	got, err := clientconfig.Load(func(string) string { return filepath.Dir(file) })
	if err != nil || got.Current != contexts.Current || !reflect.DeepEqual(got.Named, contexts.Named) {
		t.Errorf("the contexts are %+v: %v", got, err)
	}
}

func exampleConfiguration() []byte {
	var text bytes.Buffer
	command := config.NewCommand(&cli.App{Stdout: &text})
	initialise, _, err := command.Find([]string{"init"})
	check(err)
	check(initialise.RunE(initialise, nil))
	return text.Bytes()
}

// checkConfiguration: the example is valid, and every setting that its comments name still exists.
func checkConfiguration(t *testing.T, file string) {
	_, err := config.Load(file, func(string) string { return "" }, nil)
	accept(t, err)
	now := exampleConfiguration()
	for _, name := range regexp.MustCompile(`\(WAXWING_\w+\)`).FindAll(read(file), -1) {
		if !bytes.Contains(now, name) {
			t.Errorf("the setting %s is gone", name)
		}
	}
}
