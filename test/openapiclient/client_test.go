package openapiclient

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	_ "github.com/oapi-codegen/runtime" // generated code imports it

	"github.com/waxwing-mq/waxwing/client"
	"github.com/waxwing-mq/waxwing/waxwingtest"
)

// TestGeneratedClient generates a client from the document that a broker serves, and runs testdata/program.go with it.
func TestGeneratedClient(t *testing.T) {
	broker := waxwingtest.NewWith(t, waxwingtest.Options{HTTPS: true})
	url, files, dir := "https://"+broker.HTTPSAddr, broker.ClientOptions("shop"), t.TempDir()
	document, generated := filepath.Join(dir, "openapi.json"), filepath.Join(dir, "client.go")
	program := filepath.Join(dir, "program.go")
	must(t, os.WriteFile(document, download(t, url+"/v1/openapi.json", files), 0o600))
	must(t, os.WriteFile(program, read(t, "testdata/program.go"), 0o600))

	runGo(t, "tool", "-C", "generator", "oapi-codegen", "-generate", "types,client", "-package", "main",
		"-o", generated, document)
	checkFields(t, generated)
	runGo(t, "run", generated, program, url, files.CertFile, files.KeyFile, files.CAFile)
}

// checkFields reports fields without a type that a caller can name and use.
func checkFields(t *testing.T, path string) {
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
	must(t, err)
	loose := regexp.MustCompile(`\b(struct\{|interface\{|any\b)`)
	for node := range ast.Preorder(file) {
		declared, ok := node.(*ast.TypeSpec)
		if !ok {
			continue
		}

		s, ok := declared.Type.(*ast.StructType)
		if !ok {
			continue
		}

		for _, field := range s.Fields.List {
			if text := types.ExprString(field.Type); loose.MatchString(text) {
				t.Errorf("field %v of %s has the type %s, want a named one", field.Names, declared.Name, text)
			}
		}
	}
}

func download(t *testing.T, url string, files client.Options) []byte {
	cert, err := tls.LoadX509KeyPair(files.CertFile, files.KeyFile)
	must(t, err)
	config := &tls.Config{Certificates: []tls.Certificate{cert}, RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(read(t, files.CAFile))
	answer, err := (&http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}).Get(url)
	must(t, err)
	defer answer.Body.Close()

	text, err := io.ReadAll(answer.Body)
	must(t, err)
	if answer.StatusCode != http.StatusOK {
		t.Fatalf("GET %s: %s %s", url, answer.Status, text)
	}
	return text
}

func runGo(t *testing.T, args ...string) {
	t.Helper()
	if out, err := exec.CommandContext(t.Context(), "go", args...).CombinedOutput(); err != nil {
		t.Fatalf("go %s: %v\n%s", args[0], err, bytes.TrimSpace(out))
	}
}

func read(t *testing.T, path string) []byte {
	t.Helper()
	text, err := os.ReadFile(path)
	must(t, err)
	return text
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
