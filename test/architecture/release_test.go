package architecture_test

import (
	"maps"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/test/harness/suite"
)

// standIn plays the programs that talk to servers, whose state is in the folder servers. Like the real ones, it refuses
// to publish a package twice, or to change a public release. The command in BEFORE fails without an effect, and that in
// AFTER fails although it is done.
const standIn = `#!/usr/bin/env bash
set -e
line="${0##*/} $*"
fail_at() { if [[ $line = "${1:-none}"* ]]; then echo injected fault >&2; exit 1; fi; }
fail_at "$BEFORE"

case $line in
  "gh api"*)
    if [ ! -e servers/draft ]; then echo []; exit; fi
    echo '[{"tag_name": "v1.2.3", "draft": '$(cat servers/draft)',
      "assets": [{"name": "SHA256SUMS", "state": "uploaded"}]}]' ;;
  "gh release create v1.2.3 --draft "*)
    test ! -e servers/draft; echo true >servers/draft; cp dist/SHA256SUMS servers; cp "$9" notes ;;
  "gh release upload v1.2.3 --clobber "*) grep -q true servers/draft; cp dist/SHA256SUMS servers ;;
  "gh release download"*) cat servers/SHA256SUMS ;;
  "gh release edit v1.2.3 --draft=false") grep -q true servers/draft; echo false >servers/draft ;;
  "npm view waxwing-mq versions"*) if [ -e servers/npm ]; then echo '["0.0.0", "1.2.3"]'; else echo '"0.0.0"'; fi ;;
  "npm view waxwing-mq@1.2.3"*) sha1sum <servers/npm | cut -c -40 ;;
  "npm publish --tag latest "*) test ! -e servers/npm; cp "$4" "${NPM_HOLDS:-servers/npm}" ;;
  "sleep "*) if [ -e scanning ]; then mv scanning servers/npm; fi ;;
  "curl "*)
    if [ ! -e servers/wheel ]; then echo "${PYPI_STATUS:-404}"; exit; fi
    echo '{"files": [{"filename": "w.whl", "hashes": {"sha256": "'$(sha256sum <servers/wheel | cut -c -64)'"}}]}' >"$3"
    echo 200 ;;
  "skopeo copy "*" docker://registry.test/owner/waxwing:1.2.3") echo sha256:1 | tee "$4" >servers/image ;;
  "helm template"*) echo 'image: "'${CHART_IMAGE:-registry.test/owner/waxwing}':1.2.3"' ;;
  "helm push dist/waxwing-1.2.3.tgz oci://registry.test/owner/charts") touch servers/chart ;;
  "cosign sign-blob"* | "cosign sign --yes registry.test/owner/waxwing@sha256:1 "*) touch "servers/$1" ;;
  "skopeo inspect"* | "cosign version" | *" login registry.test "*) ;;
  *) echo "the stand-in does not know: $line" >&2; exit 1 ;;
esac

fail_at "$AFTER"`

// release is a repository at the commit of version 1.2.3, with its files in dist and an origin.
type release struct {
	checkout
	steps string // those of the real workflow, as a script
}

func newRelease(t *testing.T) *release {
	suite.Need(t, suite.Full)
	if _, err := exec.LookPath("jq"); err != nil {
		t.Skip("jq is not installed")
	}

	dir := write(t, map[string]string{
		"Makefile":                        ".PHONY: version\nversion:\n\techo $(VERSION) >version\n",
		"version":                         "v1.2.3\n",
		"CHANGELOG.md":                    "# Changelog\n## 1.2.3 (2000-01-01)\n",
		"cmd/internal/root/version.go":    `const Release = "v1.2.3"`,
		"contrib/a/go.mod":                "",
		"contrib/b/go.mod":                "",
		"deploy/helm/waxwing/values.yaml": "image:\n  repository: registry.test/owner/waxwing\n",
		"testdata/formats/RELEASES":       "1.2.2 v1 sum abc\n",
		"package/package.json":            `{"repository": {"url": "git+https://github.com/owner/waxwing.git"}}`,
		"bin/stand-in":                    standIn,
	})
	env := append(os.Environ(), "RELEASE="+script(t, "release"), "PATH="+dir+"/bin:"+os.Getenv("PATH"), "PUBLISH=true",
		"GITHUB_REPOSITORY=owner/waxwing", "GITHUB_REF=refs/tags/v1.2.3", "GITHUB_ACTOR=owner", "GH_TOKEN=token")
	r := &release{checkout: checkout{t: t, dir: dir, env: env}}

	r.must(`chmod +x bin/stand-in
		for name in cosign curl docker gh helm npm skopeo sleep; do ln -s stand-in bin/$name; done
		git init; git add .; git -c user.name=t -c user.email=t@t commit --no-gpg-sign -nm first
		git init --bare origin; git remote add origin "$PWD/origin"
		mkdir dist servers; tar czf dist/waxwing-mq-1.2.3.tgz package
		cd dist; touch w.whl waxwing-1.2.3.tgz; sha256sum * >SHA256SUMS`)

	const workflow = ".github/workflows/release.yml"
	text := maps.Collect(files(t, workflow))[workflow]
	step := regexp.MustCompile(`(?:run: \.ci/release |uses: pypa/gh-action-)(\w+)`)
	for _, m := range step.FindAllStringSubmatch(text, -1) {
		switch m[1] {
		case "install": // It needs real files, so TestReleaseIsReproducible runs it.
		case "pypi":
			r.steps += "\nif $PUBLISH; then cp dist/w.whl servers/wheel; fi"
		default:
			r.steps += "\n\"$RELEASE\" " + m[1]
		}
	}

	return r
}

// must runs commands, and returns the words that they print.
func (r *release) must(commands string) string {
	r.t.Helper()
	out, err := r.shell("set -e; " + commands)
	if err != nil {
		r.t.Fatalf("%s: %v\n%s", commands, err, out)
	}
	return strings.Join(strings.Fields(out), " ")
}

// published lists what the servers have.
func (r *release) published() string {
	return r.must("LC_ALL=C ls servers; git -C origin tag; if grep -qs false servers/draft; then echo public; fi")
}

func TestDryRunOfAReleasePublishesNothing(t *testing.T) {
	r := newRelease(t)
	said := r.must("PUBLISH=false GITHUB_REF=refs/heads/main" + r.steps)
	if !strings.Contains(said, "dry run: npm publish") {
		t.Errorf("the dry run does not say what it would do: %s", said)
	}
	if got := r.published(); got != "" {
		t.Errorf("the dry run has published: %s", got)
	}
}

func TestReleaseNotesLinkToTheTag(t *testing.T) {
	r := newRelease(t)
	r.must(`echo '[a](docs/a.md#b) [c](#d) [e](https://f.test)' >>CHANGELOG.md; "$RELEASE" draft`)

	const files = "https://github.com/owner/waxwing/blob/v1.2.3/"
	const want = "[a](" + files + "docs/a.md#b) [c](" + files + "CHANGELOG.md#d) [e](https://f.test)"
	if got := r.must("cat notes"); got != want {
		t.Errorf("the notes are %s, want %s", got, want)
	}
}

// TestReleaseGoesOnAfterAFailure starts the workflow again and again, and lets it fail a little later each time.
func TestReleaseGoesOnAfterAFailure(t *testing.T) {
	r := newRelease(t)
	for _, fault := range []string{"AFTER='gh release create'", "BEFORE='npm publish'", "AFTER='npm publish'",
		"BEFORE='helm push'", "BEFORE='gh release edit'", "AFTER='gh release edit'"} {
		out, err := r.shell("set -e; export " + fault + r.steps)
		if err == nil || !strings.HasSuffix(out, "injected fault\n") {
			t.Fatalf("got the error %v, want the workflow to end at %s:\n%s", err, fault, out)
		}
	}

	r.must(r.steps)
	const want = "SHA256SUMS chart draft image npm sign sign-blob wheel contrib/a/v1.2.3 contrib/b/v1.2.3 public"
	if got := r.published(); got != want {
		t.Errorf("the servers have %s, want %s", got, want)
	}
}

func TestReleaseIsPublicOnlyOnceNpmServesIt(t *testing.T) {
	r := newRelease(t)
	out, err := r.shell("set -e; export NPM_HOLDS=blocked" + r.steps)
	if err == nil || !strings.Contains(out, "does not serve it") || strings.Contains(r.published(), "public") {
		t.Errorf("got the error %v and published %q, want no public release:\n%s", err, r.published(), out)
	}

	r.must("export NPM_HOLDS=scanning" + r.steps)
	if got := r.published(); !strings.Contains(got, " npm ") || !strings.HasSuffix(got, "public") {
		t.Errorf("after a scan, the servers have %s", got)
	}
}

func TestReleaseRefusesBeforeItPublishes(t *testing.T) {
	for _, c := range []struct{ name, fault, want string }{
		{"another tag", "GITHUB_REF=refs/tags/v1.2.4", "but this is refs/tags/v1.2.4"},
		{"a later commit", "echo 1.2.3 v1 sum def >>testdata/formats/RELEASES", "is the commit def"},
		{"no changelog", "echo '## Unreleased' >CHANGELOG.md", "first section"},
		{"an old version in a file", "echo v1.2.2 >version; git add version", "run make version"},
		{"a damaged file", "echo x >dist/w.whl", "w.whl: FAILED"},
		{"another image", "export CHART_IMAGE=localhost/waxwing", "the chart does not name"},
		{"another repository", "GITHUB_REPOSITORY=fork/waxwing", "npm would refuse"},
		{"npm lacks the name", "export BEFORE='npm view'", "for the first time"},
		{"another package", "echo x >servers/npm", "another package"},
		{"another wheel", "echo x >servers/wheel", "another wheel"},
		{"another build", "echo true >servers/draft; echo x >servers/SHA256SUMS", "has other files"},
		{"a foreign tag", "git push -q origin HEAD^{tree}:refs/tags/contrib/b/v1.2.3", "another commit"},
		{"PyPI is down", "export PYPI_STATUS=503", "status 503"},
		{"GitHub is down", "export BEFORE='gh api'", "injected fault"},
		{"no login", "export BEFORE='docker login'", "injected fault"},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newRelease(t)
			r.must(c.fault)
			before := r.published()

			// The fault is repeated, because its variables last only for one shell.
			out, err := r.shell("set -e; " + c.fault + r.steps)
			if err == nil || !strings.Contains(out, c.want) {
				t.Errorf("got the error %v, want a failure with %q in:\n%s", err, c.want, out)
			}
			if got := r.published(); got != before {
				t.Errorf("the servers have %q, want %q", got, before)
			}
		})
	}
}
