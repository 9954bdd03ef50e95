package config

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/waxwing-mq/waxwing/broker/node"
	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity"
	"github.com/waxwing-mq/waxwing/internal/secret"
	"github.com/waxwing-mq/waxwing/internal/units"
	"github.com/waxwing-mq/waxwing/storage"
)

// Config is a broker's configuration. It is read from a YAML file, in which the key `log.level` is written as
// `log: {level: debug}`. An environment variable overrides the file, and a flag (`--log-level`) overrides both. In
// variables and flags, commas separate list items. Durations and sizes take units, as in `7d` and `512MiB`.
//
// An unknown variable in a known section, such as `WAXWING_TLS_CERTS`, is an error, unless Kubernetes generated it for
// a service. Changing a key requires a restart unless SIGHUP reloads it. Changes to the contents of certificate and key
// files are detected without a signal.
type Config struct {
	NodeID           string
	DataDir          string
	Zone             string
	TrustDomain      string
	ListenClient     string
	ListenPeer       string
	ListenHTTPS      string
	ListenKafka      string
	PublisherHeader  string
	SpreadReads      string
	RebalanceDelay   string
	ConsumerSession  string
	TransactionMax   string
	AdvertiseKafka   string
	AdvertiseClient  string
	AdvertisePeer    string
	BootstrapExpect  int
	ReplaceLost      string
	AcceptNew        string
	Join             []string // ID@HOST:PORT
	Election         string
	TLSCert          string
	TLSKey           string
	TLSServerCert    string
	TLSServerKey     string
	ClientUsage      string
	TLSCA            string
	TLSCRL           string
	CRLURLs          []string
	WorkloadAPI      string
	KeyMode          string
	Renewal          string
	CRLExpired       string
	Rules            []identity.Rule
	Issuers          []identity.Issuer
	IssuerFile       string
	IssuerPassphrase string // name of a file
	IssuingNodes     []string
	IssuerHosts      []string
	PolicyFile       string
	PolicyReload     string
	Limits           node.Limits
	SegmentBytes     int
	SegmentAge       string
	RetainEvery      string
	EraseWithin      string
	Keys             cli.KeySource
	GuardBytes       int
	StallReject      string
	StallEnd         string
	ScrubRate        int
	ScrubInterval    string
	ArchiveURL       string
	ArchiveKeys      []string // the public keys of archive.recipients
	ArchiveKeep      string
	ArchiveUpload    string
	ArchiveCheck     string
	LogLevel         string
	LogFormat        string
	AuditFile        string
	AuditBytes       int
	AuditChangesAge  string

	origins     map[string]cli.Origin   // where the value of each key was set
	itemOrigins map[string][]cli.Origin // where each item of a list was set, by the key of the list

	// These have no key. Only `dev --container` sets them; see node.Addresses.
	ListenSecondKafka, AdvertiseSecondKafka string
}

// setting is one key. Either text, number or list points to its field in a Config.
type setting struct {
	key         string
	doc         string
	defaultText string // the default of a text; the function Default sets those of numbers
	required    bool
	example     string // the value that `config init` shows if there is no default
	text        *string
	number      *int
	list        *[]string
}

// segmentBytesMax keeps Badger's value log below its limit of 2 GiB.
const segmentBytesMax = 1 << 30

// Duration parses a duration that check has validated.
func Duration(text string) time.Duration {
	d, _ := units.ParseDuration(text)
	return d
}

// Keys that only the file can set. Their comments appear in docs/reference/configuration.md.
const (
	// The format version of the file. The default is 1.
	versionKey = "version"

	// Rules that derive identities for certificates without a SPIFFE ID.
	rulesKey = "identity.rules"

	// A list of `{spki: HASH, identities: [PATTERN]}`. If it is set, the broker accepts certificates only from these CAs,
	// and from each CA only for matching identities. `waxwing cert inspect` shows the hash. SIGHUP reloads it.
	issuersKey = "identity.issuers"
)

// Values of tls.client_usage.
const (
	UsageRequired = "required"
	UsageOptional = "optional"
)

// Values of tls.renewal.
const (
	RenewalAuto     = "auto"
	RenewalExternal = "external"
)

// Values of tls.crl_expired.
const (
	CRLAccept = "accept"
	CRLRefuse = "refuse"
)

// Env returns the name of the environment variable of a key.
func Env(key string) string { return "WAXWING_" + strings.ToUpper(strings.ReplaceAll(key, ".", "_")) }

// flag returns the name of the key's flag: node-data-dir for node.data_dir.
func (s *setting) flag() string { return strings.NewReplacer(".", "-", "_", "-").Replace(s.key) }

// get returns the value as text.
func (s *setting) get() string {
	switch {
	case s.number != nil:
		return strconv.Itoa(*s.number)
	case s.list != nil:
		return strings.Join(*s.list, ",")
	}
	return *s.text
}

// set parses and stores a value. Commas separate the items of a list.
func (s *setting) set(c *Config, text string, from cli.Origin) error {
	switch {
	case secret.Recognised(text):
		return &cli.ValueError{At: from, Text: fmt.Sprintf("%s: %v", s.key, secret.ErrMisplaced)}
	case s.number != nil && strings.Contains(s.key, "_bytes") && !strings.HasPrefix(text, "-"):
		// A size may have a unit. A negative one is parsed as a number below, and left to the check of its key.
		if err := (*units.Size)(s.number).Set(text); err != nil {
			return &cli.ValueError{At: from, Text: fmt.Sprintf("%s: %v", s.key, err)}
		}
	case s.number != nil:
		n, err := strconv.Atoi(text)
		if err != nil {
			return &cli.ValueError{At: from, Text: fmt.Sprintf("%s: %q is not a whole number", s.key, text)}
		}
		*s.number = n
	case s.list != nil:
		// The new list replaces one from an earlier source, such as the file.
		*s.list = nil
		c.itemOrigins[s.key] = nil
		for item := range strings.SplitSeq(text, ",") {
			if item = strings.TrimSpace(item); item != "" {
				s.add(c, item, from)
			}
		}
	default:
		*s.text = text
	}

	c.origins[s.key] = from
	return nil
}

// add appends an item to a list.
func (s *setting) add(c *Config, item string, from cli.Origin) {
	*s.list = append(*s.list, item)
	c.itemOrigins[s.key] = append(c.itemOrigins[s.key], from)
}

// Default returns the default configuration.
func Default() *Config {
	c := &Config{Limits: node.DefaultLimits(),
		ScrubRate: storage.ScrubBytesPerSecondDefault, AuditBytes: cli.AuditBytesDefault,
		origins:     map[string]cli.Origin{rulesKey: {Text: "default"}, issuersKey: {Text: "default"}},
		itemOrigins: map[string][]cli.Origin{}}

	for _, s := range c.settings() {
		c.origins[s.key] = cli.Origin{Text: "default"}
		if s.text != nil {
			*s.text = s.defaultText
		}
	}
	return c
}
