package bucket

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"

	"github.com/minio/minio-go/v7/pkg/credentials"
	"gopkg.in/ini.v1"
)

// rolesMax is how many roles a profile may assume one after the other.
const rolesMax = 8

// credentialChain uses the first source that is configured: the environment, a profile in Amazon's files, or the role
// of the pod or machine. Unlike the chain of minio-go, it never moves on from a source that fails, because the next one
// is another identity.
type credentialChain struct {
	credentials.Provider // the source of the current credentials
	region               string
}

func (c *credentialChain) IsExpired() bool { return c.Provider == nil || c.Provider.IsExpired() }

func (c *credentialChain) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	v, err := c.retrieve(cc, &credentials.EnvAWS{})
	if err == nil {
		return v, nil
	}

	// A service often has no access to its home directory, so unreadable files matter only if there is no role either.
	files, unread := readAWSFiles()
	profiles, err := ini.Load([]byte{}, files...)
	if err != nil { // It quotes a line, which may have a secret.
		return v, errors.New("read the AWS config and credentials files: one of them has a syntax error")
	}

	name := cmp.Or(os.Getenv("AWS_PROFILE"), "default")
	if os.Getenv("AWS_PROFILE") != "" || len(settingsOf(profiles, name)) > 0 {
		v, err = c.fromProfile(cc, profiles, name, 0)
		if err == nil {
			return v, nil
		}
		if err != errNoKeys {
			return v, errors.Join(fmt.Errorf("get credentials for the AWS profile %q: %w", name, err), unread)
		}
	}

	v, err = c.retrieve(cc, machineRole())
	if err != nil {
		return v, fmt.Errorf("no credentials in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, in a file, or from a role: %w",
			errors.Join(err, unread))
	}
	return v, nil
}

var errNoKeys = errors.New("the credentials are empty")

// retrieve asks a provider, and remembers it if it has credentials.
func (c *credentialChain) retrieve(cc *credentials.CredContext, p credentials.Provider) (credentials.Value, error) {
	c.Provider = nil
	v, err := p.RetrieveWithCredContext(cc)
	if err != nil || v.AccessKeyID == "" || v.SecretAccessKey == "" {
		return credentials.Value{}, cmp.Or(err, errNoKeys)
	}

	c.Provider = p
	return v, nil
}

// fromProfile gets the credentials of a profile. minio-go does that too, but ignores role_arn. depth is the number of
// roles that wait for the result.
func (c *credentialChain) fromProfile(cc *credentials.CredContext, profiles *ini.File, name string,
	depth int) (v credentials.Value, err error) {
	settings := settingsOf(profiles, name)
	role := settings["role_arn"]

	// A profile that is the source of a role gives its own keys, so that it can be its own source.
	if role == "" || depth > 0 && settings["aws_access_key_id"] != "" {
		return c.retrieve(cc, &credentials.FileAWSCredentials{Profile: name})
	}

	endpoint := "https://sts." + c.region + ".amazonaws.com"
	if strings.HasPrefix(c.region, "cn-") {
		endpoint += ".cn"
	}
	endpoint = cmp.Or(os.Getenv("AWS_ENDPOINT_URL_STS"), os.Getenv("AWS_ENDPOINT_URL"), endpoint)

	switch {
	case depth == rolesMax:
		err = errors.New("the settings source_profile form a loop")
	case settings["web_identity_token_file"] != "":
		return c.retrieve(cc, &credentials.STSWebIdentity{STSEndpoint: endpoint, RoleARN: role,
			GetWebIDTokenExpiry: func() (*credentials.WebIdentityToken, error) {
				token, err := os.ReadFile(settings["web_identity_token_file"])
				return &credentials.WebIdentityToken{Token: string(token)}, err
			}})
	case settings["source_profile"] != "":
		v, err = c.fromProfile(cc, profiles, settings["source_profile"], depth+1)
	case settings["credential_source"] == "Environment":
		v, err = c.retrieve(cc, &credentials.EnvAWS{})
	case settings["credential_source"] != "":
		v, err = c.retrieve(cc, machineRole())
	default:
		err = errors.New("role_arn needs source_profile, credential_source or web_identity_token_file")
	}

	if err == nil {
		v, err = c.retrieve(cc, &credentials.STSAssumeRole{STSEndpoint: endpoint, Options: credentials.STSAssumeRoleOptions{
			AccessKey: v.AccessKeyID, SecretKey: v.SecretAccessKey, SessionToken: v.SessionToken, Location: c.region,
			RoleARN: role, RoleSessionName: cmp.Or(settings["role_session_name"], "waxwing"),
			ExternalID: settings["external_id"]}})
	}
	if err != nil {
		return v, fmt.Errorf("assume the role %s: %w", role, err)
	}
	return v, nil
}

// readAWSFiles returns the contents of Amazon's config and credentials files, and why any that exists is unreadable.
func readAWSFiles() (texts []any, unread error) {
	home, _ := os.UserHomeDir() // Without a home, only the variables can name files.
	for _, file := range [][2]string{{"AWS_CONFIG_FILE", "config"}, {"AWS_SHARED_CREDENTIALS_FILE", "credentials"}} {
		path := os.Getenv(file[0])
		if path == "" && home != "" {
			path = filepath.Join(home, ".aws", file[1])
		}

		text, err := os.ReadFile(path)
		if err == nil {
			texts = append(texts, text)
		} else if !errors.Is(err, os.ErrNotExist) {
			unread = errors.Join(unread, err)
		}
	}
	return texts, unread
}

// settingsOf returns the settings of a profile. Its section has the prefix only in the config file.
func settingsOf(profiles *ini.File, name string) map[string]string {
	settings := profiles.Section("profile " + name).KeysHash()
	maps.Copy(settings, profiles.Section(name).KeysHash())
	return settings
}

// machineRole returns the provider for the role of the pod, the container or the machine.
func machineRole() credentials.Provider {
	// minio-go would also send the requests for these roles to the endpoint.
	if cmp.Or(os.Getenv("AWS_WEB_IDENTITY_TOKEN_FILE"), os.Getenv("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"),
		os.Getenv("AWS_CONTAINER_CREDENTIALS_FULL_URI")) != "" {
		return &credentials.IAM{}
	}
	return &credentials.IAM{Endpoint: strings.TrimSuffix(os.Getenv("AWS_EC2_METADATA_SERVICE_ENDPOINT"), "/")}
}
