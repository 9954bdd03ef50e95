package dev

import (
	"fmt"
	"net"
	"path/filepath"
	"strconv"

	"github.com/waxwing-mq/waxwing/cmd/internal/cli"
	"github.com/waxwing-mq/waxwing/identity/ca"
)

const kafkaPort = 9093

// kafkaAddress returns where node i serves Kafka clients: at its usual port if --listen has the default port and that
// one is free, or else at any free port.
func kafkaAddress(listen string, i int) string {
	host, port, _ := net.SplitHostPort(listen)
	if port == cli.ClientPort {
		usual := net.JoinHostPort(host, strconv.Itoa(kafkaPort+i*portStep))
		if l, err := net.Listen("tcp", usual); err == nil {
			l.Close()
			return usual
		}
	}
	return net.JoinHostPort(host, "0")
}

const kcatProperties = `security.protocol=ssl
ssl.ca.location=%s
ssl.certificate.location=%s
ssl.key.location=%s
`

// kcatCommands writes the configuration of a librdkafka client, and returns the lines that publish and read with it.
func (f *Files) kcatCommands(brokers string) (string, error) {
	name := filepath.Join(filepath.Dir(f.Policy), "kcat.conf")
	text := fmt.Appendf(nil, kcatProperties, f.Roots, f.ClientCert, f.ClientKey)
	flags := fmt.Sprintf("-t greetings.en -b %s -F %s", quote(brokers), quote(name))
	return fmt.Sprintf("echo hello | kcat -P %s\nkcat -C -e %s\n", flags, flags), ca.WriteFile(name, text, 0o600)
}
