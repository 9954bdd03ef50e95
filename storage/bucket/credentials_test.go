package bucket_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/waxwing-mq/waxwing/storage/bucket"
)

// issuers stands in for STS and the metadata service, without any network. Each access key says how it was obtained.
type issuers struct{}

func (issuers) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	if r.Method != http.MethodPost {
		body := "role"
		if strings.HasSuffix(r.URL.Path, "/role") {
			body = fmt.Sprintf(`{"Code": "Success", "AccessKeyId": "machine at %s", "SecretAccessKey": "HIDDEN"}`, r.URL.Host)
		}
		fmt.Fprint(w, body)
		return w.Result(), nil
	}

	text, err := io.ReadAll(r.Body)
	if err != nil {
		return nil, err
	}
	form, err := url.ParseQuery(string(text))
	if err != nil {
		return nil, err
	}

	proof := form.Get("WebIdentityToken")
	if key := regexp.MustCompile(`Credential=([^/]*)`).FindStringSubmatch(r.Header.Get("Authorization")); key != nil {
		proof = key[1]
	}

	fmt.Fprintf(w, `<%[1]sResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><%[1]sResult><Credentials>`+
		`<AccessKeyId>%s%s by %s</AccessKeyId><SecretAccessKey>HIDDEN</SecretAccessKey></Credentials></%[1]sResult>`+
		`</%[1]sResponse>`, form.Get("Action"), form.Get("RoleArn"), form.Get("ExternalId"), proof)
	return w.Result(), nil
}

func TestProfilesGiveTheIdentityThatTheyName(t *testing.T) {
	const keys = "aws_access_key_id=user\naws_secret_access_key=HIDDEN\n"
	const role = "[default]\nrole_arn=archiver\n"

	for name, c := range map[string]struct{ config, variable, want string }{
		"no file":       {"", "", "key machine"},
		"only a region": {"[default]\nregion=eu-west-1", "", "key machine"},
		"a source profile": {role + "source_profile=a\nexternal_id=+id\n[profile a]\n" + keys, "",
			"key archiver+id by user"},
		"its own keys":      {role + "source_profile=default\n" + keys, "", "key archiver by user"},
		"the machine":       {role + "credential_source=Ec2InstanceMetadata", "", "key archiver by machine"},
		"a web identity":    {role + "web_identity_token_file=token", "", "key archiver by jwt"},
		"no source":         {role + keys, "", "source_profile"},
		"an SSO login":      {"[default]\nsso_role_name=a\nsso_account_id=1\nsso_start_url=a", "", "aws sso login"},
		"a corrupt file":    {"[default]\nHIDDEN", "", "syntax"},
		"a missing profile": {"[default]\n" + keys, "AWS_PROFILE=other", `profile "other"`},
		"a named profile":   {"[profile other]\n" + keys, "AWS_PROFILE=other", "key user"},

		"a chain": {role + "source_profile=a\n[profile a]\nrole_arn=first\nsource_profile=b\n[profile b]\n" + keys, "",
			"key archiver by first by user"},
		"a loop": {role + "source_profile=a\n[profile a]\nrole_arn=first\nsource_profile=default", "", "loop"},
		"another metadata service": {"", "AWS_EC2_METADATA_SERVICE_ENDPOINT=http://metadata.test/",
			"key machine at metadata.test"},
	} {
		t.Run(name, func(t *testing.T) {
			noAmazon(t)
			t.Setenv("AWS_ACCESS_KEY_ID", "")
			t.Chdir(t.TempDir())
			must(t, os.WriteFile("token", []byte("jwt"), 0o600))

			if c.config != "" {
				folder := filepath.Join(os.Getenv("HOME"), ".aws")
				must(t, os.Mkdir(folder, 0o700))
				must(t, os.WriteFile(filepath.Join(folder, "config"), []byte(c.config), 0o600))
			}
			if variable, value, ok := strings.Cut(c.variable, "="); ok {
				t.Setenv(variable, value)
			}

			key, err := bucket.AccessKey(issuers{})
			got := "key " + key
			if err != nil {
				got = err.Error()
			}
			if !strings.Contains(got, c.want) || strings.Contains(got, "HIDDEN") {
				t.Errorf("got %s, want %s", got, c.want)
			}
		})
	}
}
